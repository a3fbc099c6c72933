"""Prints a line for each probe: its name, its outcome and an error's message, between tabs.

tests/tests/process/differences.rs compares the outcomes on CPython and on Skep.
"""

import databases
import depth
import duplicates
import library
import surroundings
import threads
import unix
import waits

if __name__ == "__main__":
    probes = depth.PROBES | waits.PROBES | threads.PROBES | databases.PROBES | unix.PROBES | library.PROBES
    for name, probe in (probes | duplicates.PROBES | surroundings.PROBES).items():
        try:
            outcome = ascii(probe())
        except Exception as error:
            outcome = f"throws {type(error).__name__}\t{str(error)[:300]!a}"
        print(f"{name}\t{outcome}", flush=True)
