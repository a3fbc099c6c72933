//! Polls a Modbus meter, keeps each reading in the node's store, and deletes it once the broker has it.

mod modbus;

use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{env, fs, thread};

use anyhow::{Context, Result};
use spin_sdk::mqtt::{self, Qos};
use spin_sdk::sqlite::{Connection, Value};

/// The socket of the device whose target is `/dev/meter`. Any TCP port will do.
const METER: &str = "meter.serial.internal:502";
/// The meter's address on the bus, and its holding register.
const UNIT: u8 = 1;
const REGISTER: u16 = 0;
/// The polls between two attempts to reach the broker. A failing attempt can take seconds.
const POLLS_PER_RETRY: u32 = 6;
/// The readings that are published between two polls.
const BATCH_MAX: i64 = 500;
const KEEP_ALIVE_SECS: u64 = 60;

fn main() -> Result<()> {
    let every = Duration::from_millis(env::var("EVERY_MS")?.parse()?);
    let topic = env::var("TOPIC")?;
    let broker = fs::read_to_string("/run/secrets/broker_url")?;
    let store = Connection::open_default()?;
    // With AUTOINCREMENT, a number is never used again, so a receiver can drop repeats.
    let table = "CREATE TABLE IF NOT EXISTS readings \
                 (sequence INTEGER PRIMARY KEY AUTOINCREMENT, time INTEGER, value INTEGER)";
    store.execute(table, &[])?;
    let mut polls_until_retry = 0;
    loop {
        match modbus::read_register(METER, UNIT, REGISTER) {
            Ok(value) => keep(&store, value)?,
            Err(error) => eprintln!("cannot read the meter: {error:#}"),
        }
        if polls_until_retry > 0 {
            polls_until_retry -= 1;
        } else if let Err(error) = publish(&store, broker.trim(), &topic) {
            eprintln!("cannot publish, so the readings stay in the store: {error:#}");
            polls_until_retry = POLLS_PER_RETRY;
        }
        thread::sleep(every);
    }
}

fn keep(store: &Connection, value: u16) -> Result<()> {
    let time = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
    let values = [Value::Integer(time.try_into()?), Value::Integer(value.into())];
    store.execute("INSERT INTO readings (time, value) VALUES (?, ?)", &values)?;
    Ok(())
}

/// Publishes the oldest readings as `SEQUENCE TIME VALUE`.
fn publish(store: &Connection, broker: &str, topic: &str) -> Result<()> {
    let broker = mqtt::Connection::open(broker, "", "", KEEP_ALIVE_SECS)?;
    let oldest = "SELECT sequence, time, value FROM readings ORDER BY sequence LIMIT ?";
    for row in store.execute(oldest, &[Value::Integer(BATCH_MAX)])?.rows() {
        let column = |name| row.get::<i64>(name).context("a column is missing");
        let sequence = column("sequence")?;
        let message = format!("{sequence} {} {}", column("time")?, column("value")?);
        broker.publish(topic, &message.into_bytes(), Qos::AtLeastOnce)?;
        store.execute("DELETE FROM readings WHERE sequence = ?", &[Value::Integer(sequence)])?;
    }
    Ok(())
}
