//! `daemon --validate`: finds the settings that would stop a daemon as it starts.
//!
//! A running daemon calls this before it restarts, so nothing here opens the data directory or
//! holds a port. Whether a port is free is therefore not checked.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs, UdpSocket};

use skep_api::{Error, Result};
use skep_images::ImageStore;
use skep_worker::{Binds, Exporter};

use crate::config::{Listen, NodeConfig, NodeOptions};
use crate::swarm::auto_join;
use crate::tls::Tls;
use crate::{addr, host_ports, listen, run, seal_key};

impl NodeOptions {
    /// Checks the settings that can be checked without starting a node.
    pub fn validate(&self, config: &NodeConfig) -> Result<()> {
        self.check_consistency(config)?;
        check_listeners(config)?;
        self.check_swarm_addresses()?;
        let (images, registries) = run::image_settings(config, self);
        ImageStore::check_settings(&images, &registries)?;
        config.otlp.as_deref().map(Exporter::check_address).transpose()?;
        config.seal_key_file.as_deref().map(seal_key::load_file).transpose()?;
        Ok(())
    }

    /// The checks that a starting daemon makes first. It makes the others when it uses a setting,
    /// because an interface or a key file may appear after it has started.
    pub(crate) fn check_consistency(&self, config: &NodeConfig) -> Result<()> {
        host_ports::check(config, self)?;
        Binds::new(&config.allow_binds, &config.data_root)?;
        auto_join::check(self)
    }

    fn check_swarm_addresses(&self) -> Result<()> {
        self.listen_addr.as_deref().map(addr::listen).transpose()?;
        match self.advertise_addr.as_deref() {
            Some(text) if !text.is_empty() && addr::host_name(text).is_none() => {
                addr::advertised(text).map(drop)
            }
            _ => Ok(()),
        }
    }
}

fn check_listeners(config: &NodeConfig) -> Result<()> {
    for listen in &config.listen {
        match listen {
            Listen::Unix(_) => drop(config.group.as_deref().map(listen::group_id).transpose()?),
            Listen::Tcp(address) => drop(listen::api_tls(config, own_address("-H", address)?)?),
        }
    }
    if let Some(address) = &config.ui_addr {
        own_address("--ui-addr", address)?;
        config.tls.as_ref().map(Tls::for_browsers).transpose()?;
    }
    if let Some(address) = config.metrics_addr {
        own_address("--metrics-addr", &address.to_string())?;
    }
    Ok(())
}

/// The first address of `HOST:PORT` that this machine can listen on.
fn own_address(flag: &str, text: &str) -> Result<SocketAddr> {
    let found = text.to_socket_addrs().and_then(|mut all| {
        all.find(|at| UdpSocket::bind((at.ip(), 0)).is_ok())
            .ok_or_else(|| io::Error::other("it is not an address of this machine"))
    });
    found.map_err(|error| {
        Error::invalid(format!("cannot listen on {text}: {error}"))
            .hint(format!("set {flag} to an address of this machine and a free port"))
    })
}
