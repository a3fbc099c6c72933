//! A node's traffic, as the kernel counts it.

use anyhow::{Context, Result};

use super::Node;

impl Node {
    /// The bytes that have arrived on its network interface, headers included.
    pub fn received_bytes(&self) -> Result<u64> {
        let table = std::fs::read_to_string(format!("/proc/{}/net/dev", self.pid()?))?;
        let counters = table.split_once("eth0:").context("the node has no interface")?.1;
        Ok(counters.split_whitespace().next().unwrap_or_default().parse()?)
    }
}
