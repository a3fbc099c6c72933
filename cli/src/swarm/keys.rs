//! Join tokens and the managers' unlock key.

use std::io::{IsTerminal, Read};

use skep_api::{Node, NodeRole};
use skep_wire::pb;

use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::out;

/// Limits piped input; a key has 52 characters.
pub(super) const KEY_BYTES_MAX: u64 = 4096;

/// `skep swarm join-token`
pub(super) async fn join_token(
    client: &Client,
    role: &str,
    rotate: bool,
    quiet: bool,
) -> CliResult<()> {
    let named = match role {
        "worker" => NodeRole::Worker,
        "manager" => NodeRole::Manager,
        _ => {
            return Err(CliError::new(format!("unknown role {role}"))
                .hint("a node joins as worker or manager: `skep swarm join-token worker`"));
        }
    };
    let tokens = if rotate {
        let role = pb::NodeRole::from(named).into();
        client.control().rotate_join_token(pb::RotateJoinTokenRequest { role }).await?
    } else {
        client.control().get_join_tokens(pb::GetJoinTokensRequest {}).await?
    };
    let token = of(&tokens.into_inner(), named);
    if quiet {
        return out::line(&token);
    }
    if rotate {
        out::line(&format!("Successfully rotated {role} join token.\n"))?;
    }
    let info = client.node_control().info(pb::InfoRequest {}).await?.into_inner();
    let addr = manager_addr(client, &info.node_id.unwrap_or_default()).await?;
    out::line(&command(named, &token, &addr))
}

/// The command that joins a manager's swarm.
pub(crate) async fn join_command(
    client: &Client,
    manager: &str,
    role: NodeRole,
) -> CliResult<String> {
    let tokens = client.control().get_join_tokens(pb::GetJoinTokensRequest {}).await?.into_inner();
    let addr = manager_addr(client, manager).await?;
    Ok(command(role, &of(&tokens, role), &addr))
}

fn of(tokens: &pb::JoinTokens, role: NodeRole) -> String {
    match role {
        NodeRole::Worker => tokens.worker.clone(),
        NodeRole::Manager => tokens.manager.clone(),
    }
}

/// Where nodes reach a manager.
async fn manager_addr(client: &Client, id: &str) -> CliResult<String> {
    let name = pb::ByName { name: id.to_owned() };
    let node = Node::try_from(client.control().get_node(name).await?.into_inner())?;
    let seat = node.seat.ok_or_else(|| {
        CliError::new(format!("node {id} has not joined the Raft group yet"))
            .hint("retry when `skep node ls` shows it as Reachable")
    })?;
    Ok(seat.addr)
}

/// Docker's output, with a trailing blank line.
pub(super) fn command(role: NodeRole, token: &str, addr: &str) -> String {
    let role = match role {
        NodeRole::Worker => "worker",
        NodeRole::Manager => "manager",
    };
    format!(
        "To add a {role} to this swarm, run the following command:\n\n    \
         skep swarm join --token {token} {addr}\n"
    )
}

/// `skep swarm unlock-key`
pub(super) async fn unlock_key(client: &Client, rotate: bool, quiet: bool) -> CliResult<()> {
    let key = if rotate {
        if !super::cluster(client).await?.spec.autolock {
            return Err(CliError::new("cannot rotate because autolock is not turned on")
                .hint("turn it on: `skep swarm update --autolock`"));
        }
        let rotated = client.control().rotate_unlock_key(pb::RotateUnlockKeyRequest {}).await?;
        if !quiet {
            out::line("Successfully rotated manager unlock key.\n")?;
        }
        rotated.into_inner().key
    } else {
        fetch(client).await?
    };
    if key.is_empty() {
        return Err(CliError::new("no unlock key is set")
            .hint("managers are not locked: `skep swarm update --autolock` locks them"));
    }
    out::line(&if quiet { key } else { unlock_command(&key) })
}

/// The key; empty if the swarm has none.
pub(super) async fn fetch(client: &Client) -> CliResult<String> {
    let answer = client.control().get_unlock_key(pb::GetUnlockKeyRequest {}).await;
    let answer = answer.map_err(|status| {
        let error = CliError::from(status);
        CliError { message: format!("could not fetch unlock key: {}", error.message), ..error }
    });
    Ok(answer?.into_inner().key)
}

/// Docker's lines.
pub(super) fn unlock_command(key: &str) -> String {
    format!(
        "To unlock a swarm manager after it restarts, run the `skep swarm unlock`\n\
         command and provide the following key:\n\n    {key}\n\n\
         Remember to store this key in a password manager, since without it you\n\
         will not be able to restart the manager."
    )
}

/// `skep swarm unlock`
pub(super) async fn unlock(client: &Client) -> CliResult<()> {
    let info = client.node_control().info(pb::InfoRequest {}).await?.into_inner();
    check_locked(&info.state)?;
    let key = read_key("Enter unlock key: ")?;
    client.node().unlock_swarm(pb::UnlockSwarmRequest { key }).await?;
    Ok(())
}

/// Do not prompt for a key if the node is not locked.
pub(super) fn check_locked(state: &str) -> CliResult<()> {
    match state {
        "locked" => Ok(()),
        "inactive" => Err(CliError::new("Error: This node is not part of a swarm")),
        _ => Err(CliError::new("Error: swarm is not locked")),
    }
}

/// Prompts for a key on a terminal, or reads the first line of piped input.
pub(super) fn read_key(question: &str) -> CliResult<String> {
    if std::io::stdin().is_terminal() {
        let terminal = console::Term::stderr();
        terminal.write_str(question)?;
        return Ok(terminal.read_secure_line()?.trim().to_owned());
    }
    let mut text = String::new();
    std::io::stdin().lock().take(KEY_BYTES_MAX).read_to_string(&mut text)?;
    Ok(first_line(&text))
}

/// As in Docker's client, only the first line is the key.
pub(super) fn first_line(text: &str) -> String {
    text.lines().next().unwrap_or_default().trim().to_owned()
}
