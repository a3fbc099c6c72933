//! `skep-tests-relay DEVICE MILLISECONDS`: reinjects every packet sent into a TUN device after the
//! delay. Prints `ready` once the device exists.
#![expect(clippy::print_stdout, reason = "who started it waits for a line")]

use std::time::Duration;

use anyhow::{Context, Result};
use tokio::sync::mpsc;
use tokio::time::Instant;

/// Packets that wait at the same time. Enough for a full link; a longer queue would only be a
/// longer delay.
const WAITING_MAX: usize = 20_000;

/// The largest IP packet.
const PACKET_MAX: usize = 65_535;

fn main() -> Result<()> {
    let mut args = std::env::args().skip(1);
    let device = args.next().context("usage: skep-tests-relay DEVICE MILLISECONDS")?;
    let delay = args.next().context("the delay is missing")?.parse()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(relay(&device, Duration::from_millis(delay)))
}

async fn relay(device: &str, delay: Duration) -> Result<()> {
    let mut devices = tokio_tun::TunBuilder::new().name(device).mtu(1500).up().build()?;
    let tun = devices.pop().context("the device was not made")?;
    println!("ready");
    let (queue, mut queued) = mpsc::channel::<(Instant, Vec<u8>)>(WAITING_MAX);
    let receive = async {
        let mut packet = vec![0; PACKET_MAX];
        loop {
            let length = tun.recv(&mut packet).await?;
            // A full queue loses packets, as a full link does.
            let _ = queue.try_send((Instant::now() + delay, packet[..length].to_vec()));
        }
    };
    let give_back = async {
        // All delays are equal, so the queue is FIFO.
        while let Some((due, packet)) = queued.recv().await {
            tokio::time::sleep_until(due).await;
            // Dropped on failure.
            let _ = tun.send(&packet).await;
        }
        Ok(())
    };
    tokio::select! {
        ended = receive => ended,
        ended = give_back => ended,
    }
}
