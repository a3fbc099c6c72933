//! The test network itself: it drops exactly the packets that it should.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use skep_tests::swarm::{Network, sweep};
use skep_tests::wait_for;

const PORT: u16 = 4000;

/// After this long, no reply is expected.
const SILENCE: Duration = Duration::from_millis(300);

/// An echo socket on a host, until dropped.
struct Echo {
    address: SocketAddr,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl Echo {
    fn start(network: &Network, host: &str) -> Result<Self> {
        let address = SocketAddr::from((network.add(host)?, PORT));
        let socket = network.inside(host, || Ok(UdpSocket::bind(address)?))?;
        socket.set_read_timeout(Some(Duration::from_secs(60)))?;
        let thread = std::thread::spawn(move || {
            let mut buffer = [0; 64];
            while let Ok((length, from)) = socket.recv_from(&mut buffer) {
                if buffer[..length] == *b"end" {
                    return;
                }
                // A failed send counts as packet loss.
                let _ = socket.send_to(&buffer[..length], from);
            }
        });
        Ok(Self { address, thread: Some(thread) })
    }

    fn end(mut self, from: &UdpSocket) -> Result<()> {
        from.send_to(b"end", self.address)?;
        let thread = self.thread.take().context("it is ended once")?;
        thread.join().map_err(|_| anyhow::anyhow!("the echo panicked"))
    }
}

fn socket(network: &Network, host: &str) -> Result<UdpSocket> {
    let socket = network.inside(host, || Ok(UdpSocket::bind("0.0.0.0:0")?))?;
    socket.set_read_timeout(Some(SILENCE))?;
    Ok(socket)
}

/// Whether a packet is echoed.
fn comes_back(socket: &UdpSocket, echo: &Echo) -> Result<bool> {
    // Numbered, so that a late echo does not pass for a later one.
    static NEXT: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(0);
    let sent = NEXT.fetch_add(1, std::sync::atomic::Ordering::Relaxed).to_be_bytes();
    let mut buffer = [0; 64];
    // The first packet to a host waits for address resolution.
    for _ in 0..3 {
        socket.send_to(&sent, echo.address)?;
        while let Ok(length) = socket.recv(&mut buffer) {
            if buffer[..length] == sent {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Waits for an echo, which may take longer than `SILENCE` on a busy machine.
fn wait_for_echo(socket: &UdpSocket, echo: &Echo, when: &str) -> Result<()> {
    wait_for(&format!("an echo {when}"), || comes_back(socket, echo), |back| *back).map(drop)
}

#[test]
fn hosts_reach_each_other_until_they_are_parted() -> Result<()> {
    let network = Network::new()?;
    let echo = Echo::start(&network, "b")?;
    network.add("a")?;
    network.add("c")?;
    let (a, c) = (socket(&network, "a")?, socket(&network, "c")?);
    wait_for_echo(&a, &echo, "before")?;
    wait_for_echo(&c, &echo, "before")?;
    network.part(&["a"], &["b"])?;
    ensure!(!comes_back(&a, &echo)?, "parted");
    wait_for_echo(&c, &echo, "of who is not parted")?;
    network.heal()?;
    wait_for_echo(&a, &echo, "after healing")?;
    network.unplug("b")?;
    ensure!(!comes_back(&a, &echo)? && !comes_back(&c, &echo)?, "unplugged");
    network.plug("b")?;
    wait_for_echo(&a, &echo, "over the link that is back")?;
    echo.end(&a)
}

#[test]
fn packet_loss_affects_one_direction_only() -> Result<()> {
    let network = Network::new()?;
    let (a, b) = (network.add("a")?, network.add("b")?);
    let (at_a, at_b) = (SocketAddr::from((a, PORT)), SocketAddr::from((b, PORT)));
    let bind = |host, at| network.inside(host, move || Ok(UdpSocket::bind(at)?));
    let (from_a, from_b) = (bind("a", at_a)?, bind("b", at_b)?);
    from_a.set_read_timeout(Some(skep_tests::LIMIT))?;
    from_b.set_read_timeout(Some(SILENCE))?;
    network.lose(&["a"], &["b"])?;
    from_a.send_to(b"lost", at_b)?;
    from_b.send_to(b"heard", at_a)?;
    ensure!(from_b.recv(&mut [0; 64]).is_err(), "a is not heard");
    ensure!(from_a.recv(&mut [0; 64])? == 5, "b is heard");
    Ok(())
}

#[test]
fn some_packets_are_lost_and_streams_get_through() -> Result<()> {
    const SENT: usize = 1_000;
    let network = Network::new()?;
    network.add("a")?;
    let b = network.add("b")?;
    let to = SocketAddr::from((b, PORT));
    let bound = network.inside("b", || Ok(UdpSocket::bind(to)?))?;
    bound.set_read_timeout(Some(SILENCE))?;
    network.lose_some(20)?;
    let from = socket(&network, "a")?;
    let mut heard = 0;
    for _ in 0..SENT / 10 {
        for _ in 0..10 {
            from.send_to(b"x", to)?;
        }
        // A few at a time, so that no buffer overflows.
        while heard < SENT && bound.recv(&mut [0; 64]).is_ok() {
            heard += 1;
            bound.set_read_timeout(Some(Duration::from_millis(5)))?;
        }
    }
    // Ten standard deviations to each side.
    ensure!((670..930).contains(&heard), "{heard} of {SENT} came through a loss of 20 %");

    let listener = network.inside("b", || Ok(TcpListener::bind(to)?))?;
    let server = std::thread::spawn(move || -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        listener.accept()?.0.read_to_end(&mut bytes)?;
        Ok(bytes)
    });
    network.connect("a", to)?.write_all(&[7; 50_000])?;
    let bytes = server.join().map_err(|_| anyhow::anyhow!("the server panicked"))??;
    ensure!(bytes == [7; 50_000], "a stream is whole");
    Ok(())
}

#[test]
fn packets_are_delayed_as_configured() -> Result<()> {
    const DELAY: Duration = Duration::from_millis(100);
    let network = Network::new()?;
    let echo = Echo::start(&network, "b")?;
    network.add("a")?;
    let a = socket(&network, "a")?;
    wait_for_echo(&a, &echo, "before")?;
    network.delay(DELAY)?;
    a.set_read_timeout(Some(Duration::from_secs(20)))?;
    let start = Instant::now();
    ensure!(comes_back(&a, &echo)?, "no delayed echo");
    let took = start.elapsed();
    ensure!(took >= DELAY * 2, "there and back took {took:?}");
    // Streams too, with full-size packets and some loss.
    let listener = network.inside("b", || Ok(TcpListener::bind(echo.address)?))?;
    let server = std::thread::spawn(move || -> Result<usize> {
        let mut bytes = Vec::new();
        Ok(listener.accept()?.0.read_to_end(&mut bytes)?)
    });
    network.connect("a", echo.address)?.write_all(&[7; 200_000])?;
    let length = server.join().map_err(|_| anyhow::anyhow!("the server panicked"))??;
    ensure!(length == 200_000, "a stream is whole");
    // A new delay replaces the first, and healing ends it.
    network.delay(Duration::from_millis(1))?;
    wait_for_echo(&a, &echo, "with a shorter delay")?;
    network.heal()?;
    a.set_read_timeout(Some(SILENCE))?;
    wait_for_echo(&a, &echo, "after")?;
    echo.end(&a)
}

#[test]
fn only_leftovers_of_dead_runs_are_removed() -> Result<()> {
    // First, because a process sweeps when it creates its first network.
    let network = Network::new()?;
    network.add("a")?;
    // No process has an id above the kernel's limit.
    let dead = "skt-99999999-0-m1";
    let ip = |args: &[&str]| Command::new("ip").args(args).status();
    ensure!(ip(&["netns", "add", dead])?.success(), "the namespace is made");
    let mut left = Command::new("ip").args(["netns", "exec", dead, "sleep", "60"]).spawn()?;
    wait_for(
        "the process to be there",
        || Ok(Command::new("ip").args(["netns", "pids", dead]).output()?.stdout),
        |pids| !pids.is_empty(),
    )?;
    sweep();
    let listed = Command::new("ip").args(["netns", "list"]).output()?;
    let listed = String::from_utf8_lossy(&listed.stdout).into_owned();
    ensure!(!listed.contains(dead), "still there: {listed}");
    ensure!(listed.contains(&format!("skt-{}-", std::process::id())), "ours are gone: {listed}");
    ensure!(!left.wait()?.success(), "what ran there was ended");
    Ok(())
}
