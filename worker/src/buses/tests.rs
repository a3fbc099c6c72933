use std::fs;
use std::time::Instant;

use skep_runtime::bus::I2cMessage::{Read, Write};
use skep_runtime::bus::{LineSettings, SpiSegment, SpiSettings};
use tempfile::{NamedTempFile, TempPath};

use super::gpio::Gpio;
use super::*;

const HIGH: Option<LineSettings> = Some(LineSettings { output: Some(true), ..LineSettings::INPUT });

fn simulated(offer: &str) -> (BusOffer, TempPath) {
    let file = NamedTempFile::new().unwrap().into_temp_path();
    (BusOffer::parse(&format!("{offer},simulate={}", file.display())).unwrap().unwrap(), file)
}

#[test]
fn an_output_is_safe_unless_its_task_keeps_setting_it() {
    // Each step is followed by a check. `!` is a fault.
    for (steps, expected) in [
        ("wait", "0"),
        ("open wait", "1"),
        ("open wait wait", "0!"),
        ("open wait high wait", "1"),
        ("open wait wait high", "1"),
        ("open low wait wait", "0"),
        ("open pulse wait", "0"),
        ("open pulse wait pulse wait", "1"),
        ("open pulse wait wait", "0!"),
        ("open pulse wait end wait", "0"),
        ("open end", "0"),
        ("open wait wait end", "0"),
        ("open unplug", "!"),
        ("open unplug plug", "0!"),
        ("open unplug plug high", "1"),
        ("open unplug end plug", "0"),
    ] {
        let (offer, file) = simulated("/dev/gpiochip0@1,safe=low,watchdog=5s");
        let (mut gpio, mut now, mut fault) = (Gpio::new(offer, 1), Instant::now(), "");
        for step in steps.split(' ') {
            match step {
                "open" => gpio.configure(HIGH, true, now).unwrap(),
                "high" | "low" => gpio.set(step == "high", now).unwrap(),
                "pulse" => gpio.pulse(500, 500, now).unwrap(),
                "wait" => now += Duration::from_secs(3),
                "unplug" => fs::remove_file(&file).unwrap(),
                "plug" => fs::write(&file, "1").unwrap(),
                _ => gpio.release(),
            }
            fault = if gpio.check(now).is_ok() { "" } else { "!" };
            gpio.advance(now);
        }
        let level = fs::read_to_string(&file).unwrap_or_default();
        assert_eq!([level.trim(), fault].concat(), expected, "{steps}");
    }
}

#[test]
fn an_output_needs_a_safe_level_and_the_right_to_write() {
    for (offer, is_writable) in [("/dev/gpiochip0@1", true), ("/dev/gpiochip0@1,safe=low", false)] {
        let (offer, _file) = simulated(offer);
        let (mut gpio, now) = (Gpio::new(offer, 1), Instant::now());
        assert_eq!(gpio.configure(HIGH, is_writable, now).unwrap_err().code, Code::Denied);
        gpio.configure(Some(LineSettings::INPUT), is_writable, now).unwrap();
        assert_eq!(gpio.set(true, now).unwrap_err().code, Code::Denied);
        assert_eq!(gpio.get(), Ok(false));
    }
}

#[test]
fn edges_are_numbered_and_end_with_their_task() {
    let (offer, file) = simulated("/dev/gpiochip0@1");
    let mut gpio = Gpio::new(offer, 1);
    let settings = LineSettings { edges: true, ..LineSettings::INPUT };
    gpio.configure(Some(settings), false, Instant::now()).unwrap();
    for (level, after, expected) in [("1", 0, (1, true)), ("", 0, (1, true)), ("0", 1, (2, false))]
    {
        fs::write(&file, level).unwrap();
        let edges = gpio.edges(after).unwrap();
        assert_eq!(Vec::from_iter(edges.iter().map(|it| (it.number, it.rising))), [expected]);
    }
    gpio.release();
    assert_eq!(gpio.edges(0), Ok(Vec::new()));
}

#[test]
fn only_an_smbus_call_with_the_same_messages_replaces_a_transfer() {
    let write = |len: u8| Write((1..=len).collect());
    let writes = (0..=33).map(|len| vec![write(len)]);
    let reads = (1..=32).map(|len| vec![write(1), Read(len)]);
    for messages in writes.chain(reads).chain([vec![Read(0)], vec![Read(1)]]) {
        assert_eq!(i2c::as_messages(&i2c::as_smbus(&messages).unwrap()), messages);
    }
    for messages in
        [vec![Read(2)], vec![write(34)], vec![write(2), Read(1)], vec![write(1), Read(0)]]
    {
        assert_eq!(i2c::as_smbus(&messages), None);
    }
}

#[test]
fn a_silent_chip_is_a_fault_until_it_answers() {
    let (offer, file) = simulated("/dev/i2c-1@0x48");
    let (mut chip, before) = (i2c::I2c::new(offer, 0x48), Instant::now());
    fs::remove_file(&file).unwrap();
    assert_eq!(chip.transfer(&[Read(1)]).unwrap_err().code, Code::NoAcknowledge);
    fs::write(&file, [7]).unwrap();
    let later = Instant::now() + Duration::from_secs(1);
    assert!(chip.check(false, before).is_ok() && chip.check(false, later).is_err());
    assert_eq!(chip.check(true, later), Ok(()));
    assert_eq!(chip.transfer(&[Write(vec![1, 8]), Write(vec![0]), Read(3)]).unwrap(), [[7, 8, 0]]);
}

#[test]
fn spi_settings_are_checked_and_end_with_their_task() {
    let (offer, _file) = simulated("/dev/spidev0.0,mode=2");
    let mut spi = spi::Spi::new(offer);
    let first = spi.configure(None).unwrap();
    spi.configure(Some(SpiSettings { mode: 4, ..first })).unwrap_err();
    assert_eq!(spi.configure(Some(SpiSettings { mode: 1, ..first })).unwrap().mode, 1);
    let at = |speed_hz| SpiSegment {
        data: vec![5],
        speed_hz,
        bits_per_word: 0,
        delay_us: 0,
        deselect: false,
    };
    assert_eq!(spi.transfer(&[at(0)]).unwrap(), [[5]]);
    spi.transfer(&[at(1)]).unwrap_err();
    spi.release();
    assert_eq!(spi.configure(None).unwrap().mode, 2);
}

#[test]
fn one_task_has_a_line_and_the_daemon_leaves_it_safe() {
    let (offer, file) = simulated("/dev/gpiochip0@1,safe=high");
    let (buses, guard) = Buses::start(&[offer]).unwrap();
    let claim = |name: &str| buses.claim(&name.parse().unwrap()).map_err(|error| error.kind);
    let first = claim("/dev/gpiochip0@1").unwrap();
    assert_eq!(claim("/dev/gpiochip0@1").err(), Some(ErrorKind::Unavailable));
    assert_eq!(claim("/dev/gpiochip0@2").err(), Some(ErrorKind::FailedPrecondition));
    drop(first);
    let _second = claim("/dev/gpiochip0@1").unwrap();
    drop(guard);
    assert_eq!(fs::read_to_string(&file).unwrap(), "1\n");
}
