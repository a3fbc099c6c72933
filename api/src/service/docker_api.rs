//! A task's grant of the Docker API.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

use crate::{Caller, Digest, Id, Mount, MountKind, Role, Task};

/// The first half of a task's proof. Finding a token whose digest begins so takes 2^128 attempts.
const PROOF_PREFIX: [u8; 16] = *b"task credential:";

/// The option `docker_api`, and the names that managers, nodes and interpreters share for it.
#[derive(Debug)]
pub struct DockerApi;

impl DockerApi {
    pub const LABEL: &str = "skep.docker_api";
    pub const SOCKET: &str = "/var/run/docker.sock";
    /// The variable that gives an interpreter the socket's path in the task.
    pub const VARIABLE: &str = crate::variables::SKEP_DOCKER_SOCKET;
    /// The API on the task's own loopback. A proxy in the task can still use `localhost:2375`.
    pub const ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2)), 2375);

    /// The role that `spec` gives its tasks. It is never `admin`, which could create credentials
    /// that outlive the task.
    pub(crate) fn parse_role(value: &str) -> Option<Role> {
        match value {
            "true" => Some(Role::Viewer),
            "operator" => Some(Role::Operator),
            _ => None,
        }
    }

    /// Whether this is a mount of Docker's socket.
    pub fn is_socket(mount: &Mount) -> bool {
        let MountKind::Bind { source } = &mount.kind else { return false };
        [Self::SOCKET, "/run/docker.sock"].map(Path::new).contains(&Path::new(source))
    }

    /// A task as a user. No token has this digest, so only a manager's own daemon can name the
    /// caller, and the task has no secret that could leak.
    pub fn caller(task: Id<Task>) -> Caller {
        let mut proof = [0; 32];
        proof[..16].copy_from_slice(&PROOF_PREFIX);
        proof[16..].copy_from_slice(&task.as_u128().to_be_bytes());
        Caller::User(Digest(proof))
    }

    /// The inverse of [`Self::caller`].
    pub fn task_of(caller: Caller) -> Option<Id<Task>> {
        let Caller::User(Digest(proof)) = caller else { return None };
        let id = proof.strip_prefix(&PROOF_PREFIX)?.try_into().ok()?;
        Some(Id::from_u128(u128::from_be_bytes(id)))
    }
}
