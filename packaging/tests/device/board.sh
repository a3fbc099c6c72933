#!/usr/bin/env bash
# Runs in the virtual machine at each boot: creates its hardware, and then serves the commands of machine.py.
set -eu
chip=/sys/kernel/config/gpio-sim/board

# Two thermometers on /dev/i2c-1, at 21.5 and 18.5 degrees, and /dev/gpiochip-sim.
plug() {
  modprobe i2c-stub chip_addr=0x48,0x49 &&
    i2cset -y 1 0x48 0 0x8015 w && i2cset -y 1 0x49 0 0x8012 w && echo 1 >$chip/live
}
unplug() { rmmod i2c-stub && echo 0 >$chip/live; }
# pull LINE up|down
pull() { echo "pull-$2" | tee /sys/devices/platform/gpio-sim.*/gpiochip*/"sim_gpio$1"/pull; }
# level LINE: prints nothing unless the line is a claimed output.
level() {
  gpioinfo 2>/dev/null | grep -E "line +$1:.*output" | grep -qv unused &&
    cat /sys/devices/platform/gpio-sim.*/gpiochip*/"sim_gpio$1"/value
}
# /dev/spidev42.1 on the parallel port, and /dev/i2c-2 to 5 on the graphics card. Both drivers toggle single wires.
plug_adapters() {
  modprobe -a parport_pc spi-butterfly radeonfb &&
    echo spidev >/sys/bus/spi/devices/spi42.1/driver_override &&
    echo spi42.1 >/sys/bus/spi/drivers/spidev/bind && udevadm settle
}

# A chip that was removed while in use returns under another number.
mkdir -p /run/udev/rules.d
echo 'SUBSYSTEM=="gpio", KERNEL=="gpiochip*", SYMLINK+="gpiochip-sim"' >/run/udev/rules.d/board.rules
udevadm control --reload
modprobe -a virtio_net i2c-piix4 i2c-dev gpio_sim
mountpoint -q /sys/kernel/config || mount -t configfs configfs /sys/kernel/config
mkdir -p $chip/bank
echo 28 >$chip/bank/num_lines
plug
ip address add 192.0.2.2/24 dev eth0
ip link set eth0 up

set +e
{
  stty raw -echo 115200
  while read -r id command; do
    [[ -n $id ]] || continue
    printf '\n%s begin\n' "$id"
    (set -e; eval "${command@E}") </dev/null
    printf '\n%s end %d\n' "$id" $?
  done
} <>/dev/ttyS1 >&0 2>&1 &
