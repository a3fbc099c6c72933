//! Checks that need the running daemon's rights, and have to tell its ports from other programs'.
//!
//! They read `/proc`, so they also protect the restart of a release that passes on no settings.

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::{Access, access};
use skep_api::{Error, Result, RoutePorts};
use skep_worker::sockets;
use tokio::net::TcpSocket;

use crate::config::{Listen, NodeConfig};
use crate::swarm::addressing;
use crate::{addr, data_directory};

/// Checks the ingress address and the route ports that a restart changes. A node would start
/// without them, but stop serving its clients.
pub fn check_ingress(
    before: (IpAddr, RoutePorts),
    (ip, ports): (IpAddr, RoutePorts),
) -> Result<()> {
    let new = ports.enabled().filter(|port| !before.1.enabled().any(|old| old == *port));
    let new = Vec::from_iter(new);
    sockets::inherit();
    let own = sockets::unclaimed_ports();
    if let Some((port, flag)) = new.iter().find(|(port, _)| own.contains(port)) {
        return Err(Error::invalid(format!(
            "port {port} is in use by a service or another listener of this node"
        ))
        .hint(format!("free that port first, or change {flag}")));
    }
    let changed = (ip != before.0).then_some((0, "--ingress-addr")).into_iter().chain(new);
    check_free(std::process::id(), changed.map(|(port, flag)| (flag, (ip, port).into())).collect())
}

/// Does nothing unless the parent process is a daemon that is about to restart.
pub(super) fn check_for_parent(
    config: &NodeConfig,
    mut listeners: Vec<(&str, SocketAddr)>,
) -> Result<()> {
    let parent = std::os::unix::process::parent_id();
    let mut line = fs::read(format!("/proc/{parent}/cmdline")).unwrap_or_default();
    line.extend(b"--validate");
    let own = Vec::from_iter(std::env::args_os().skip(1));
    if !line.split(|byte| *byte == 0).skip(1).eq(own.iter().map(|arg| arg.as_bytes())) {
        return Ok(());
    }
    check_creatable("--data-root", &config.data_root)?;
    for listen in &config.listen {
        if let Listen::Unix(path) = listen {
            check_creatable("-H", path)?;
        }
    }
    if let Ok(Some(place)) = data_directory::read_place(&config.data_root) {
        let [advertise, listen] = addressing::changed_flags(Some(&place), &config.join);
        if !listen.is_empty() {
            listeners.push(("--listen-addr", addr::listen(&listen)?));
        }
        if let Some((name, _)) = addr::host_name(&advertise)
            && addr::advertised(&advertise).is_err()
            && let Err(error) = (name, 0).to_socket_addrs()
        {
            return Err(Error::invalid(format!("cannot resolve {name}: {error}"))
                .hint("set --advertise-addr to an address, an interface or a name that resolves"));
        }
    }
    check_free(parent, listeners)
}

fn check_creatable(flag: &str, path: &Path) -> Result<()> {
    match path.ancestors().find(|it| it.exists()).filter(|found| *found != path) {
        Some(parent) if !parent.is_dir() || access(parent, Access::WRITE_OK).is_err() => {
            Err(Error::invalid(format!("the daemon cannot create {}", path.display()))
                .hint(format!("set {flag} to a path in a writable directory")))
        }
        _ => Ok(()),
    }
}

fn check_free(daemon: u32, listeners: Vec<(&str, SocketAddr)>) -> Result<()> {
    for (flag, at) in listeners {
        let socket = if at.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() };
        let bound = socket.and_then(|it| it.set_reuseaddr(true).and_then(|()| it.bind(at)));
        if let Err(error) = bound
            && tcp_ports(daemon).is_some_and(|own| !own.contains(&at.port()))
        {
            return Err(Error::invalid(format!("cannot listen on {at}: {error}"))
                .hint(format!("free that address, or change {flag}")));
        }
    }
    Ok(())
}

/// The local ports of a process's TCP sockets; `None` if `/proc` does not show them.
fn tcp_ports(pid: u32) -> Option<BTreeSet<u16>> {
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).ok()?.flatten();
    let files = BTreeSet::from_iter(descriptors.filter_map(|fd| fs::read_link(fd.path()).ok()));
    let table = fs::read_to_string("/proc/net/tcp").ok().filter(|_| !files.is_empty())?
        + fs::read_to_string("/proc/net/tcp6").unwrap_or_default().as_str();
    let port = |line: &str| {
        let mut columns = line.split_whitespace();
        let (local, inode) = (columns.nth(1)?, columns.nth(7)?);
        files.get(Path::new(&format!("socket:[{inode}]")))?;
        u16::from_str_radix(local.split_once(':')?.1, 16).ok()
    };
    Some(table.lines().filter_map(port).collect())
}
