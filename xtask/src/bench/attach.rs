//! `cargo xtask bench attach`: the memory that a large stream through an attached `run` takes.

use std::io::{Read, Write};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use skep_tests::{Daemon, memory_kb};

use super::{Row, peer, print, seconds_row};
use crate::{guests, release};

/// Together 1 GB.
const BLOCK_BYTES: usize = 1_000_000;
const BLOCKS: usize = 1000;
/// How long the reader first pauses, so that every buffer on the way fills.
const PAUSE: Duration = Duration::from_secs(3);
const GROWTH_MAX_KB: u64 = 64 << 10;

pub(crate) fn run() -> Result<()> {
    guests::build()?;
    let binary = release::build()?;
    let daemon = peer::start(&binary)?;
    daemon.load("files", "files:1")?;
    let mut worst = 0;
    for client in [binary.as_os_str(), "docker".as_ref()] {
        println!("\n{} run -i", client.display());
        let ([node, own], time) = measure(&daemon, Command::new(client))?;
        let row = |what, kb: u64, goal| Row {
            what,
            measured: format!("{:.1} MiB", kb as f64 / 1024.0),
            goal,
            docker: "",
        };
        print(&[
            row("peak growth of the daemon", node, ""),
            row("peak growth of the client", own, ""),
            row("both", node + own, "64 MiB"),
            seconds_row("time for 1 GB in and out", time, "", ""),
        ]);
        worst = worst.max(node + own);
    }
    ensure!(worst < GROWTH_MAX_KB, "the stream took {worst} KiB; the goal is {GROWTH_MAX_KB}");
    Ok(())
}

/// Passes the blocks through a task that copies its input. Returns the growth of the daemon's and the
/// client's peak RSS over their RSS after a first line, in KiB, and the time without the pause.
fn measure(daemon: &Daemon, mut client: Command) -> Result<([u64; 2], Duration)> {
    client.args(["-H", &daemon.host(), "run", "--rm", "-i", "files:1", "copy"]);
    let mut client = client.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let (mut input, mut output) =
        client.stdin.take().zip(client.stdout.take()).context("no pipes")?;
    // Every byte value occurs. The task's output is buffered until a line feed.
    let mut block = Vec::from_iter((0..BLOCK_BYTES).map(|at| (at * 7) as u8));
    block[BLOCK_BYTES - 1] = b'\n';
    input.write_all(b"\n")?;
    output.read_exact(&mut [0])?;
    let processes = [daemon.pid()?, client.id()];
    let mut before = [0; 2];
    for (process, before) in processes.iter().zip(&mut before) {
        // This resets the peak.
        std::fs::write(format!("/proc/{process}/clear_refs"), "5")?;
        *before = memory_kb(*process, "VmRSS")?;
    }
    let (sent, mut received) = (block.clone(), vec![0; BLOCK_BYTES]);
    let writer = std::thread::spawn(move || {
        (0..BLOCKS).try_for_each(|_| input.write_all(&sent)).map(|()| input)
    });
    std::thread::sleep(PAUSE);
    let begin = Instant::now();
    for number in 0..BLOCKS {
        output.read_exact(&mut received)?;
        ensure!(received == block, "block {number} has changed");
    }
    let (time, mut growth) = (begin.elapsed(), [0; 2]);
    for ((process, before), growth) in processes.iter().zip(before).zip(&mut growth) {
        *growth = memory_kb(*process, "VmHWM")?.saturating_sub(before);
    }
    drop(writer.join().map_err(|_| anyhow!("the writer has panicked"))??);
    let rest = std::io::read_to_string(output)?;
    ensure!(
        rest == format!("copy : {}\n", BLOCKS * BLOCK_BYTES + 1),
        "the task ended with {rest:?}"
    );
    ensure!(client.wait()?.success(), "the client has failed");
    Ok((growth, time))
}
