"""Uses the calls that the scheduled jobs do not, and then drives line 22 low until line 4 rises."""

import os
import time

import gpiod
import spidev
from gpiod.line import Direction, Edge, Value
from smbus2 import SMBus, i2c_msg

with SMBus(1) as bus:
    header = i2c_msg.read(0x50, 8)
    bus.i2c_rdwr(i2c_msg.write(0x50, [0]), header)
    print("display", bytes(header).hex())
    try:
        bus.read_byte(0x48)
    except PermissionError:
        print("another address is refused")

spi = spidev.SpiDev()
spi.open(0, 0)
spi.xfer2(list(b"skep"))

lines = gpiod.request_lines(
    "/dev/gpiochip0",
    {
        4: gpiod.LineSettings(direction=Direction.INPUT, edge_detection=Edge.RISING),
        22: gpiod.LineSettings(direction=Direction.OUTPUT, output_value=Value.INACTIVE),
    },
)
while True:
    try:
        lines.set_value(22, Value.INACTIVE)
        if lines.wait_edge_events(0):
            print(lines.read_edge_events()[0].event_type.name, flush=True)
            # Without releasing the output.
            os._exit(0)
    except OSError as error:
        print("failed:", error, flush=True)
    time.sleep(3)
