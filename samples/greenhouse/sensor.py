"""Reads an LM75 or a TMP105 once, and appends the temperature to the file in OUTPUT."""

import os
import time

from smbus2 import SMBus

TEMPERATURE_REGISTER = 0

with SMBus(int(os.environ.get("BUS", "1"))) as bus:
    word = bus.read_word_data(int(os.environ.get("ADDRESS", "0x48"), 0), TEMPERATURE_REGISTER)
# The sensor sends its high byte first, and SMBus expects the low one.
celsius = int.from_bytes(word.to_bytes(2, "little"), "big", signed=True) / 256

if path := os.environ.get("OUTPUT"):
    with open(path, "a") as file:
        file.write(f"{int(time.time())} {celsius}\n")
        file.flush()
        os.fsync(file.fileno())
print("temperature", celsius)
