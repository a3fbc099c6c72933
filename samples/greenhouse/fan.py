"""Runs a fan for ON_SECONDS."""

import os
import time

from gpiozero import OutputDevice

fan = OutputDevice(int(os.environ.get("LINE", "17")))
fan.on()
print("fan on")
time.sleep(float(os.environ.get("ON_SECONDS", "60")))
fan.off()
print("fan off")
