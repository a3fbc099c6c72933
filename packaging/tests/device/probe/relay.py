"""Switches two outputs on, and then hangs. Only the second has a watchdog."""

import signal
import time

from gpiozero import OutputDevice

signal.signal(signal.SIGTERM, signal.SIG_IGN)
relay, heater = OutputDevice(17), OutputDevice(18)
relay.on()
heater.on()
time.sleep(1_000_000)
