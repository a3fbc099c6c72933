//! Machines on a network of their own: network namespaces with an address each, joined by a bridge
//! that stands in a namespace too, so that nothing of it touches this machine's own network.
//!
//! Links can be pulled, packets between hosts be lost (all of them, or so many in a hundred) and be
//! late. All of it goes away with its handle. What a run left behind that was ended by force is
//! cleared away by the next one: names say which process they belong to.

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

/// What the names of all our namespaces begin with; the process's id and a number follow.
const PREFIX: &str = "skt";

/// Where `ip netns` keeps namespaces.
const NAMESPACES: &str = "/run/netns";

/// Where `ip netns exec` finds files that a host has in place of this machine's.
const ETC: &str = "/etc/netns";

/// The network of every swarm: they don't see each other.
const SUBNET: [u8; 3] = [192, 168, 99];

/// The address of the bridge, to which all that leads elsewhere goes: nowhere.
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
    /// In a hundred, of what each host is sent.
    loss: u32,
}

/// A namespace with an address.
struct Host {
    address: Ipv4Addr,
    /// Whose packets it gets none of.
    deaf_to: BTreeSet<String>,
    relay: Option<Relay>,
}

impl Network {
    /// A switch with nothing on it.
    ///
    /// # Errors
    ///
    /// Fails where namespaces can't be made, and says what they need.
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

    /// Puts a host with that name on the switch and answers its address.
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
        // Version 6 addresses are only checked for doubles, and that takes a second.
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

    /// What the host's own file says of names, `192.0.2.1 api.example`; for programs that start later.
    /// They have no name server, and need not wait to find that out.
    pub fn set_hosts(&self, name: &str, text: &str) -> Result<()> {
        let folder = Path::new(ETC).join(self.namespace(name));
        fs::create_dir_all(&folder)?;
        fs::write(
            folder.join("resolv.conf"),
            "nameserver 127.0.0.1\noptions timeout:1 attempts:1\n",
        )?;
        Ok(fs::write(folder.join("hosts"), text)?)
    }

    /// What starts a program on a host: it becomes the program.
    pub fn launcher(&self, name: &str) -> Vec<String> {
        ["ip", "netns", "exec", &self.namespace(name)].map(str::to_owned).into()
    }

    /// Loses all that passes between two sets of hosts, both ways.
    pub fn part(&self, these: &[&str], those: &[&str]) -> Result<()> {
        self.lose(these, those)?;
        self.lose(those, these)
    }

    /// Loses all that the first hosts send to the others; the way back stays open.
    pub fn lose(&self, from: &[&str], to: &[&str]) -> Result<()> {
        let mut state = self.state.lock();
        for name in to {
            let host = state.host(name)?;
            host.deaf_to.extend(from.iter().filter(|from| *from != name).map(|s| (*s).to_owned()));
        }
        self.apply(&state)
    }

    /// Loses so many of a hundred packets, whoever they are for; 0 ends it.
    pub fn lose_some(&self, percent: u32) -> Result<()> {
        let mut state = self.state.lock();
        state.loss = percent;
        self.apply(&state)
    }

    /// Makes all that hosts send to each other late; zero ends it.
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

    /// Ends loss and delay, and joins what was parted. Pulled links stay pulled.
    pub fn heal(&self) -> Result<()> {
        let mut state = self.state.lock();
        state.loss = 0;
        for host in state.hosts.values_mut() {
            host.deaf_to.clear();
            host.relay = None;
        }
        self.apply(&state)
    }

    /// Pulls a host's cable.
    pub fn unplug(&self, name: &str) -> Result<()> {
        batch(&self.switch(), &format!("link set dev {name} down\n"))
    }

    /// Puts it back.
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

    /// Does some work on a host, on a thread that goes on by itself.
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
            // Whoever started it waits for that.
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

    /// Gives every host the rules for what it is to lose. All of them are made anew each time, so
    /// that nothing is left of what was there before.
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
                // On the way in alone, and not from itself: each packet is judged once.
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
        // Relays first: what runs in a namespace keeps it alive.
        let names: Vec<String> = std::mem::take(&mut self.state.lock().hosts).into_keys().collect();
        for name in names {
            remove(&self.namespace(&name));
        }
        remove(&self.switch());
    }
}

/// Removes the namespaces of processes that are gone, and ends what still runs there.
pub fn sweep() {
    let Ok(entries) = fs::read_dir(NAMESPACES) else { return };
    for entry in entries.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if owner(&name).is_some_and(|pid| !PathBuf::from(format!("/proc/{pid}")).exists()) {
            remove(&name);
        }
    }
}

/// Whose namespace this is, if it is one of ours.
fn owner(namespace: &str) -> Option<u32> {
    namespace.strip_prefix(PREFIX)?.strip_prefix('-')?.split('-').next()?.parse().ok()
}

/// Ends what runs in a namespace and removes it with its links. Another process may do the same at
/// this moment: what is gone already is no failure.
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
