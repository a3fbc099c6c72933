#!/usr/bin/env bash
# Writes `kernel`, `initrd` and `card.img` of a minimal Debian system into the directory $1.
# Run it on Debian for x86-64, as root and in a mount namespace of its own.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
out=$(realpath "$1")
scratch=$(mktemp -d)
mount -t tmpfs tmpfs "$scratch"
trap 'cd /; umount --lazy "$scratch"; rmdir "$scratch"' EXIT
cd "$scratch"

mmdebstrap --variant=apt \
  --include=systemd-sysv,udev,kmod,dbus,iproute2,sudo,adduser,tzdata,busybox-static,i2c-tools,gpiod \
  "$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)" root http://deb.debian.org/debian

dependencies() { apt-cache depends "$1" | awk '/Depends: linux-(image|headers|kbuild)/ {print $2}'; }
image=$(dependencies linux-image-amd64)
version=${image#linux-image-}
series=$(cut -d. -f1,2 <<<"$version")
dependencies "linux-headers-$version" | xargs apt-get download "$image" "linux-headers-$version" "linux-source-$series"
mkdir -p linux/usr/lib sim
ln -s usr/lib linux/lib
for package in *.deb; do dpkg-deb --fsys-tarfile "$package" | tar -xC linux --keep-directory-symlink; done
cp "linux/boot/vmlinuz-$version" "$out/kernel"

# Debian's kernel has no driver for a GPIO controller that QEMU's PC can have, so this compiles gpio-sim.
# The interrupt simulator that it needs is normally built in, and calls a function that modules cannot.
tar -xf linux/usr/src/linux-source-*.tar.xz -C sim --strip-components=3 --wildcards \
  '*/drivers/gpio/gpio-sim.c' '*/drivers/gpio/*.h' '*/kernel/irq/irq_sim.c'
sed -i 's/irq_to_desc(irqnum)/irq_data_to_desc(irq_get_irq_data(irqnum))/' sim/irq_sim.c
printf '%s\n' 'obj-m := gpio_sim.o' 'gpio_sim-y := gpio-sim.o irq_sim.o' >sim/Kbuild
sed -i "s|/usr/src|$scratch/linux&|" "linux/usr/src/linux-headers-$version/Makefile"
make -C "linux/usr/src/linux-headers-$version" M="$scratch/sim" modules
cp sim/gpio_sim.ko "linux/lib/modules/$version"
depmod -b linux "$version"

# copy_modules DIRECTORY MODULE...
copy_modules() {
  modprobe -d "$scratch/linux" -S "$version" --show-depends -a "${@:2}" | awk '$1 == "insmod" {print $2}' |
    while read -r file; do install -D -m 644 "$file" "$1/lib/${file#*/linux/lib/}"; done
  cp "linux/lib/modules/$version"/modules.{order,builtin*} "$1/lib/modules/$version"
  depmod -b "$1" "$version"
}
copy_modules root virtio_net 9p 9pnet_virtio i2c-dev i2c-piix4 i2c-stub gpio_sim parport_pc spi-butterfly radeonfb
copy_modules initrd virtio_pci virtio_blk crc32c_generic ext4
install -D root/bin/busybox initrd/bin/busybox
install /dev/stdin initrd/init <<'INIT'
#!/bin/busybox sh
busybox mkdir -p /dev /card
busybox mount -t devtmpfs dev /dev
busybox modprobe -a virtio_pci virtio_blk crc32c_generic ext4
busybox mount -t ext4 /dev/vda /card
exec busybox switch_root /card /sbin/init
INIT
(cd initrd && find . | bin/busybox cpio -o -H newc) >"$out/initrd"

echo pi >root/etc/hostname
: >root/etc/resolv.conf
cp "$here/board.service" root/etc/systemd/system
chroot root systemctl enable board.service
# Under emulation, each of these adds a second or more to a boot.
chroot root systemctl mask {getty,timers}.target e2scrub_reap.service modprobe@{drm,fuse,efi_pstore,loop,dm_mod}.service \
  systemd-{logind,udev-trigger,update-utmp,update-utmp-runlevel,user-sessions,sysusers,sysctl,modules-load}.service \
  systemd-{remount-fs,tmpfiles-setup-dev}.service {dev-hugepages,dev-mqueue,sys-kernel-debug,sys-kernel-tracing}.mount
rm root/lib/systemd/system-generators/*
mkfs.ext4 -qF -d root -E lazy_itable_init=0 "$out/card.new" 4G
mv "$out/card.new" "$out/card.img"
