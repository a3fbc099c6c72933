//! An isolated test network: one namespace and address per host, joined by a bridge in its own
//! namespace, so that the machine's network is untouched.
//!
//! Links can be unplugged, and packets dropped (all or a percentage) or delayed. Dropping the
//! handle removes everything. Names include the process ID, so the next run cleans up after a
//! killed one.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Once;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::delay::Relay;
use crate::process;

/// The prefix of namespace names; the process ID and a number follow.
const PREFIX: &str = "skt";

/// Where `ip netns` keeps namespaces.
const NAMESPACES: &str = "/run/netns";

/// Where `ip netns exec` finds files that a host has in place of this machine's.
const ETC: &str = "/etc/netns";

/// The subnet of every swarm; they are isolated.
const SUBNET: [u8; 3] = [192, 168, 99];

/// The bridge's address: the default gateway, which leads nowhere.
const BRIDGE: u8 = 254;

/// Nothing that sets up an interface takes longer.
const COMMAND_LIMIT: Duration = Duration::from_secs(30);

/// How long a connection may take.
const CONNECT_MAX: Duration = Duration::from_secs(10);

/// Hosts and the switch between them.
pub struct Network {
    prefix: String,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    hosts: BTreeMap<String, Host>,
    /// The percentage of incoming packets lost.
    loss: u32,
}

/// A namespace with an address.
struct Host {
    address: Ipv4Addr,
    /// The hosts whose packets it drops.
    deaf_to: BTreeSet<String>,
    relay: Option<Relay>,
}

impl Network {
    /// A switch with nothing on it.
    ///
    /// # Errors
    ///
    /// Fails with the requirements if namespaces are unavailable.
    pub fn new() -> Result<Self> {
        static SWEPT: Once = Once::new();
        static NEXT: AtomicU32 = AtomicU32::new(0);
        ensure!(
            rustix::process::geteuid().is_root(),
            "a swarm of several nodes needs network namespaces, and these need root"
        );
        SWEPT.call_once(sweep);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let prefix = format!("{PREFIX}-{}-{number}", std::process::id());
        let network = Self { prefix, state: Mutex::default() };
        let switch = network.switch();
        ip(&["netns", "add", &switch])?;
        let [a, b, c] = SUBNET;
        batch(
            &switch,
            &format!(
                "link set lo up\nlink add name switch type bridge\nlink set switch up\n\
                 address add {a}.{b}.{c}.{BRIDGE}/24 dev switch\n"
            ),
        )?;
        Ok(network)
    }

    /// Adds a host to the switch and returns its address.
    pub fn add(&self, name: &str) -> Result<Ipv4Addr> {
        let mut state = self.state.lock();
        let [a, b, c] = SUBNET;
        let last = u8::try_from(state.hosts.len() + 1).context("too many hosts")?;
        ensure!(last < BRIDGE, "too many hosts");
        let address = Ipv4Addr::new(a, b, c, last);
        let (namespace, switch) = (self.namespace(name), self.switch());
        ip(&["netns", "add", &namespace])?;
        let host = Host { address, deaf_to: BTreeSet::new(), relay: None };
        state.hosts.insert(name.to_owned(), host);
        let pair = ["type", "veth", "peer", "name", "eth0", "netns", &namespace];
        ip(&[&["link", "add", "name", name, "netns", &switch][..], &pair].concat())?;
        batch(&switch, &format!("link set dev {name} master switch up\n"))?;
        // IPv6 would only add a second of duplicate address detection.
        self.inside(name, || Ok(fs::write("/proc/sys/net/ipv6/conf/all/disable_ipv6", "1")?))?;
        batch(
            &namespace,
            &format!(
                "link set lo up\nlink set eth0 up\naddress add {address}/24 dev eth0\n\
                 route add default via {a}.{b}.{c}.{BRIDGE}\n"
            ),
        )?;
        Ok(address)
    }

    /// Gives a host an address of IPv6 too.
    pub fn add_v6(&self, name: &str) -> Result<Ipv6Addr> {
        let host = self.state.lock().host(name)?.address;
        let address = Ipv6Addr::new(0xfd99, 0, 0, 0, 0, 0, 0, u16::from(host.octets()[3]));
        self.inside(name, || Ok(fs::write("/proc/sys/net/ipv6/conf/all/disable_ipv6", "0")?))?;
        batch(&self.namespace(name), &format!("address add {address}/64 dev eth0 nodad\n"))?;
        Ok(address)
    }

    /// Sets a host's hosts file (`192.0.2.1 api.example`) for later processes. They have no name
    /// server, and other lookups fail immediately.
    pub fn set_hosts(&self, name: &str, text: &str) -> Result<()> {
        let dir = Path::new(ETC).join(self.namespace(name));
        fs::create_dir_all(&dir)?;
        fs::write(dir.join("resolv.conf"), "nameserver 127.0.0.1\noptions timeout:1 attempts:1\n")?;
        Ok(fs::write(dir.join("hosts"), text)?)
    }

    /// The command prefix that execs a binary on a host.
    pub fn launcher(&self, name: &str) -> Vec<String> {
        ["ip", "netns", "exec", &self.namespace(name)].map(str::to_owned).into()
    }

    /// Partitions two sets of hosts in both directions.
    pub fn part(&self, these: &[&str], those: &[&str]) -> Result<()> {
        self.lose(these, those)?;
        self.lose(those, these)
    }

    /// Drops packets from the first hosts to the others, in that direction only.
    pub fn lose(&self, from: &[&str], to: &[&str]) -> Result<()> {
        let mut state = self.state.lock();
        for name in to {
            let host = state.host(name)?;
            host.deaf_to.extend(from.iter().filter(|from| *from != name).map(|s| (*s).to_owned()));
        }
        self.apply(&state)
    }

    /// Drops a percentage of all packets; 0 disables it.
    pub fn lose_some(&self, percent: u32) -> Result<()> {
        let mut state = self.state.lock();
        state.loss = percent;
        self.apply(&state)
    }

    /// Delays all packets between hosts; zero disables it.
    pub fn delay(&self, by: Duration) -> Result<()> {
        let mut state = self.state.lock();
        for (name, host) in &mut state.hosts {
            // The old one first: there is one device of that name.
            host.relay = None;
            if !by.is_zero() {
                host.relay = Some(Relay::start(self, name, host.address, by)?);
            }
        }
        Ok(())
    }

    /// Ends loss, delay and partitions. Unplugged links stay unplugged.
    pub fn heal(&self) -> Result<()> {
        let mut state = self.state.lock();
        state.loss = 0;
        for host in state.hosts.values_mut() {
            host.deaf_to.clear();
            host.relay = None;
        }
        self.apply(&state)
    }

    /// Disconnects a host.
    pub fn unplug(&self, name: &str) -> Result<()> {
        batch(&self.switch(), &format!("link set dev {name} down\n"))
    }

    /// Reconnects a host.
    pub fn plug(&self, name: &str) -> Result<()> {
        batch(&self.switch(), &format!("link set dev {name} up\n"))
    }

    /// A connection from a host; it stays the host's wherever it is used.
    pub fn connect(&self, from: &str, to: SocketAddr) -> Result<TcpStream> {
        self.inside(from, || Ok(TcpStream::connect_timeout(&to, CONNECT_MAX)?))
    }

    /// Does some work on a host, on a thread of its own: sockets that it opens are the host's.
    pub fn inside<T: Send>(
        &self,
        name: &str,
        work: impl FnOnce() -> Result<T> + Send,
    ) -> Result<T> {
        let path = Path::new(NAMESPACES).join(self.namespace(name));
        let namespace = File::open(&path).with_context(|| path.display().to_string())?;
        std::thread::scope(|scope| {
            let thread = scope.spawn(|| {
                move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
                work()
            });
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// Runs work on a host, on a background thread.
    pub fn spawn_inside<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<JoinHandle<T>> {
        let path = Path::new(NAMESPACES).join(self.namespace(name));
        let namespace = File::open(&path).with_context(|| path.display().to_string())?;
        let (sender, moved) = std::sync::mpsc::channel();
        let thread = std::thread::spawn(move || {
            let there =
                move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network));
            // The caller waits for this.
            let _ = sender.send(there);
            work()
        });
        moved.recv().context("the thread ended at once")??;
        Ok(thread)
    }

    /// The namespace of a host.
    pub(super) fn namespace(&self, name: &str) -> String {
        format!("{}-{name}", self.prefix)
    }

    fn switch(&self) -> String {
        self.namespace("switch")
    }

    /// Installs every host's drop rules, replacing all earlier ones.
    fn apply(&self, state: &State) -> Result<()> {
        for (name, host) in &state.hosts {
            let mut rules = String::from(
                "flush ruleset\ntable inet faults {\n  chain incoming {\n    \
                 type filter hook input priority 0; policy accept;\n",
            );
            for from in &host.deaf_to {
                let from = state.hosts.get(from).with_context(|| format!("no host {from}"))?;
                rules += &format!("    ip saddr {} drop\n", from.address);
            }
            if state.loss > 0 {
                // Only on input and not from itself, so each packet is judged once.
                let some = format!("numgen random mod 100 < {}", state.loss);
                rules += &format!("    iifname \"eth0\" {some} drop\n");
            }
            rules += "  }\n}\n";
            let launcher = self.launcher(name);
            let mut nft = Command::new(&launcher[0]);
            nft.args(&launcher[1..]).args(["nft", "-f", "-"]);
            process::run(&mut nft, rules.as_bytes(), COMMAND_LIMIT)?.ok()?;
        }
        Ok(())
    }
}

impl State {
    fn host(&mut self, name: &str) -> Result<&mut Host> {
        self.hosts.get_mut(name).with_context(|| format!("there is no host {name}"))
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // Relays first: a process in a namespace keeps it alive.
        let names: Vec<String> = std::mem::take(&mut self.state.lock().hosts).into_keys().collect();
        for name in names {
            remove(&self.namespace(&name));
        }
        remove(&self.switch());
    }
}

/// Removes the namespaces of dead processes, killing anything inside.
pub fn sweep() {
    let Ok(entries) = fs::read_dir(NAMESPACES) else { return };
    for entry in entries.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if owner(&name).is_some_and(|pid| !PathBuf::from(format!("/proc/{pid}")).exists()) {
            remove(&name);
        }
    }
}

/// The owning process of a test namespace.
fn owner(namespace: &str) -> Option<u32> {
    namespace.strip_prefix(PREFIX)?.strip_prefix('-')?.split('-').next()?.parse().ok()
}

/// Kills a namespace's processes and removes it with its links. Another process may do so
/// concurrently, so missing items are not errors.
fn remove(namespace: &str) {
    if let Ok(pids) = ip(&["netns", "pids", namespace]) {
        for pid in pids.split_whitespace().filter_map(|pid| pid.parse().ok()) {
            if let Some(pid) = rustix::process::Pid::from_raw(pid) {
                let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
            }
        }
    }
    let _ = ip(&["netns", "delete", namespace]);
    let _ = fs::remove_dir_all(Path::new(ETC).join(namespace));
}

fn ip(args: &[&str]) -> Result<String> {
    process::run(Command::new("ip").args(args), b"", COMMAND_LIMIT)?.ok()
}

/// Several commands of `ip` in a namespace at once.
pub(super) fn batch(namespace: &str, commands: &str) -> Result<()> {
    let mut batch = Command::new("ip");
    batch.args(["-n", namespace, "-batch", "-"]);
    process::run(&mut batch, commands.as_bytes(), COMMAND_LIMIT)?.ok()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_names_its_owner() {
        assert_eq!(owner("skt-123-0-m1"), Some(123));
        for strange in ["skt-x-0", "skt", "other-123-0", "skt123-0", ""] {
            assert_eq!(owner(strange), None, "{strange}");
        }
    }
}
