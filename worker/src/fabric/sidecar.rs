//! A service with the alias `localhost` gets the TCP connections that the tasks of its stack make to
//! their loopback, on the ports where they do not listen themselves.

use std::net::SocketAddr;

use skep_api::DockerApi;
use skep_runtime::{Connection, NetworkError};

use super::{TaskNetwork, pipe};

const ALIAS: &str = "localhost";

impl TaskNetwork {
    pub(super) async fn connect_own_or_sidecar(
        &self,
        to: SocketAddr,
    ) -> Result<Connection, NetworkError> {
        // Without a stack, the name would be looked up in all stacks.
        if !to.ip().is_loopback() || to == DockerApi::ADDRESS || self.stack.is_empty() {
            return self.connect_own(to);
        }
        for (network, names) in self.names() {
            let Some(names) = names else { continue };
            let addr = names.resolve(&self.stack, ALIAS).and_then(|all| all.first().copied());
            let Some((addr, targets)) = addr.and_then(|it| Some((it, names.targets(it)?))) else {
                continue;
            };
            let local = self.member.ephemeral(to.ip());
            if let Some(pipe) = self.member.accept(to, local) {
                return Ok(Connection { pipe, local, peer: to });
            }
            let (way, turn, from) = self.reach(targets, network, (addr, to.port()).into()).await?;
            return Ok(Connection { pipe: pipe(way, turn, from), local, peer: to });
        }
        self.connect_own(to)
    }
}
