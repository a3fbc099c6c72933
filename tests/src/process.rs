//! Running programs with a time limit, and ports for them.

use std::collections::VecDeque;
use std::fmt;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use parking_lot::Mutex;

/// Each reservation takes a file descriptor, of which a process may have only 1,024.
const RESERVED_PORTS_MAX: usize = 256;

/// The polling interval for a process.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A finished process.
#[derive(Clone)]
pub struct Finished {
    /// What was run.
    pub command: String,
    /// Its exit code; -1 if a signal ended it.
    pub code: i32,
    /// What it wrote to standard output, as bytes: configs may be binary.
    pub stdout_bytes: Vec<u8>,
    /// The same as text.
    pub stdout: String,
    /// What it wrote to standard error.
    pub stderr: String,
}

impl fmt::Debug for Finished {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "$ {}\n{}{}(exit code {})", self.command, self.stdout, self.stderr, self.code)
    }
}

impl Finished {
    /// Its standard output, if it succeeded.
    pub fn ok(self) -> Result<String> {
        if self.code != 0 {
            bail!("{self:?}");
        }
        Ok(self.stdout)
    }

    /// Its standard error, if it failed, as a refused command should.
    pub fn refused(self) -> Result<String> {
        if self.code == 0 {
            bail!("this should have been refused: {self:?}");
        }
        Ok(self.stderr)
    }

    /// The keys that accept the dangers which have stopped it.
    pub fn danger_keys(&self) -> Result<String> {
        let Some((_, rest)) = self.stderr.split_once("SKEP_ACCEPT=").filter(|_| self.code != 0)
        else {
            bail!("a danger should have stopped this: {self:?}");
        };
        Ok(rest.chars().take_while(|it| it.is_ascii_hexdigit() || *it == ',').collect())
    }
}

/// Runs a command with this standard input and time limit.
pub fn run(command: &mut Command, stdin: &[u8], limit: Duration) -> Result<Finished> {
    let words = command.get_args().map(|word| word.to_string_lossy().into_owned());
    let shown = words.collect::<Vec<_>>().join(" ");
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("`{shown}` can't be started"))?;
    let (out, err) = (drain(child.stdout.take()), drain(child.stderr.take()));
    if let Some(mut pipe) = child.stdin.take() {
        // A process that exits without reading its input is judged by its output.
        let _ = pipe.write_all(stdin);
    }
    let code = wait(&mut child, limit).with_context(|| format!("`{shown}`"));
    let collect = |thread: std::thread::JoinHandle<Vec<u8>>| thread.join().unwrap_or_default();
    let (stdout_bytes, stderr) = (collect(out), collect(err));
    let stdout = String::from_utf8_lossy(&stdout_bytes).into_owned();
    let stderr = String::from_utf8_lossy(&stderr).into_owned();
    match code {
        Ok(code) => Ok(Finished { command: shown, code, stdout_bytes, stdout, stderr }),
        Err(error) => Err(error.context(format!("it wrote: {stdout}{stderr}"))),
    }
}

/// Waits for a process and returns its exit code; kills it at the limit.
pub(crate) fn wait(child: &mut Child, limit: Duration) -> Result<i32> {
    let until = Instant::now() + limit;
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(status.code().unwrap_or(-1));
        }
        if Instant::now() >= until {
            child.kill()?;
            child.wait()?;
            bail!("it was still running after {} s", limit.as_secs());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn drain(pipe: Option<impl Read + Send + 'static>) -> std::thread::JoinHandle<Vec<u8>> {
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        if let Some(mut pipe) = pipe {
            // After an error, keep the partial output.
            let _ = pipe.read_to_end(&mut bytes);
        }
        bytes
    })
}

/// An unused port. It is below the kernel's ephemeral range and different each time, so nothing
/// takes it before it is used.
///
/// Each test may be a process of its own. An abstract socket named after the port reserves it
/// against the others, and disappears with the process.
pub fn free_port() -> Result<u16> {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    static RESERVED: Mutex<VecDeque<UnixDatagram>> = Mutex::new(VecDeque::new());
    // A port that a test has just used may still have connections that are closing.
    let start = (std::process::id() % 450) as u16 * 20;
    for _ in 0..9_000 {
        let step = NEXT.fetch_add(1, Ordering::Relaxed) % 9_000;
        // Tenants get their default ports from 20000, without a reservation.
        let port = 21_000 + (start + step) % 9_000;
        let name = SocketAddr::from_abstract_name(format!("skep-test-port-{port}"))?;
        let Ok(reservation) = UnixDatagram::bind_addr(&name) else { continue };
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            let mut reserved = RESERVED.lock();
            reserved.push_front(reservation);
            reserved.truncate(RESERVED_PORTS_MAX);
            return Ok(port);
        }
    }
    bail!("there is no free port between 21000 and 30000")
}

/// A line of a process's `/proc` status, such as `RssAnon` or `VmHWM`.
pub fn memory_kb(pid: u32, field: &str) -> Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find(|line| line.starts_with(field));
    let value = line.and_then(|line| line.split_whitespace().nth(1));
    Ok(value.with_context(|| format!("process {pid} reports no {field}"))?.parse()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_stays_reserved_while_nothing_listens_on_it() -> Result<()> {
        let name = SocketAddr::from_abstract_name(format!("skep-test-port-{}", free_port()?))?;
        let refusal = UnixDatagram::bind_addr(&name).err().map(|error| error.kind());
        assert_eq!(refusal, Some(std::io::ErrorKind::AddrInUse));
        Ok(())
    }
}
