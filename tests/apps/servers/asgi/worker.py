import atexit
import signal
import sys
import time

signal.signal(signal.SIGTERM, lambda *_: sys.exit())
atexit.register(print, "worker stopped")
print("worker started")
time.sleep(3600)
