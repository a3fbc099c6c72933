//! The transcript of `python_buses`, with the packages' own C code under CPython.

use anyhow::Result;
use skep_tests::Daemon;

use crate::source_apps::shell;

/// lgpio has no wheel for Python 3.13 or later, and then also needs SWIG and its library.
#[test]
#[ignore = "needs a C compiler and Python's headers; `cargo xtask soak originals` runs it"]
fn the_original_bus_packages_give_the_transcripts_results() -> Result<()> {
    let script = "cp -R \"$APPS/buses\" buses; cd buses; mkdir files
         sed -i 's/RPi.GPIO.*/rpi-lgpio==0.6/' requirements.txt
         python3 -m venv venv; venv/bin/pip install -r requirements.txt >&2
         venv/bin/python \"$APPS/originals/names/original.py\" lgpio smbus spidev >&2
         cc -Wall -Werror -shared -fPIC -o devices.so devices.c
         LD_PRELOAD=\"$PWD/devices.so\" venv/bin/python probes.py files";
    assert_eq!(shell(&Daemon::start()?, script)?, "ok\n");
    Ok(())
}
