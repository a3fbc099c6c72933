//! Asks a server in its own protocol whether it accepts clients.
//!
//! A probe has no password. A server that refuses the login is ready, as it is for `pg_isready` and
//! `mysqladmin ping`. Client libraries hide that difference, and a probe needs only one exchange.

use std::io::{self, ErrorKind};
use std::time::Duration;

use skep_api::ServerProtocol;
use skep_runtime_base::Pipe;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

/// Greetings and errors are far shorter.
const MESSAGE_MAX: usize = 4096;
/// The part of a server's error that goes into a task's status.
const REASON_CHARS_MAX: usize = 200;
/// A proxy such as Docker's accepts a connection, and closes it at once if its server is down.
const CLOSE_WAIT: Duration = Duration::from_millis(100);
/// A change of the authentication method, and that method's own exchange.
const MYSQL_ROUNDS_MAX: usize = 3;

pub(super) async fn run(protocol: ServerProtocol, mut server: Pipe) -> Result<(), String> {
    let result = match protocol {
        ServerProtocol::Postgres => postgres(&mut server).await,
        ServerProtocol::MySql => mysql(&mut server).await,
        ServerProtocol::Redis => redis(&mut server).await,
        ServerProtocol::MongoDb => mongodb(&mut server).await,
        ServerProtocol::Mqtt => mqtt(&mut server).await,
        _ => match tokio::time::timeout(CLOSE_WAIT, server.read_u8()).await {
            Ok(first) => first.map(drop),
            Err(_) => Ok(()),
        },
    };
    result.map_err(|error| match error.kind() {
        ErrorKind::ResourceBusy => format!("it is not ready: {error}"),
        ErrorKind::InvalidData => format!("its response is not in the {protocol} protocol"),
        _ => format!("it closed the connection during the {protocol} probe"),
    })
}

/// Sends a startup message of protocol 3.0. Of the errors with a code, only `cannot_connect_now` fails.
async fn postgres(server: &mut Pipe) -> io::Result<()> {
    server.write_all(b"\0\0\0\x17\0\x03\0\0user\0postgres\0\0").await?;
    let (kind, body) = postgres_message(server).await?;
    let field = |code: u8| body.split(|byte| *byte == 0).find_map(|it| it.strip_prefix(&[code]));
    match kind {
        b'E' if field(b'C').is_some_and(|code| code == b"57P03") => {
            Err(not_ready(field(b'M').unwrap_or_default()))
        }
        // The server trusts this host, and would log a session that just breaks off.
        b'R' if body == [0; 4] => {
            while postgres_message(server).await.is_ok_and(|(kind, _)| kind != b'Z') {}
            server.write_all(b"X\0\0\0\x04").await.or(Ok(()))
        }
        b'E' => expect(field(b'C').is_some_and(|code| code.len() == 5)),
        kind => expect(kind == b'R'),
    }
}

async fn postgres_message(server: &mut Pipe) -> io::Result<(u8, Vec<u8>)> {
    let (kind, length) = (server.read_u8().await?, server.read_u32().await?);
    Ok((kind, read(server, length.wrapping_sub(4)).await?))
}

/// Completes the handshake, because the server blocks a host after `max_connect_errors` unfinished
/// ones. A refused login does not count there.
async fn mysql(server: &mut Pipe) -> io::Result<()> {
    match mysql_packet(server).await?.1.as_slice() {
        [10, ..] => {}
        // Error 1040, too many connections. A failure would end those that work.
        [0xff, 0x10, 0x04, ..] => return Ok(()),
        [0xff, _, _, message @ ..] => return Err(not_ready(message)),
        _ => return Err(ErrorKind::InvalidData.into()),
    }
    // The capabilities LONG_PASSWORD, PROTOCOL_41, SECURE_CONNECTION and PLUGIN_AUTH, the largest
    // packet, and UTF-8. After the filler come the user, an empty password and its method.
    let head = b"\x01\x82\x08\0\0\0\0\x01\x21".as_slice();
    let login = [head, &[0; 23], b"skep-health\0\0mysql_native_password\0"].concat();
    server.write_all(&[[login.len() as u8, 0, 0, 1].as_slice(), &login].concat()).await?;
    for _ in 0..MYSQL_ROUNDS_MAX {
        let (sequence, body) = mysql_packet(server).await?;
        let next = sequence.wrapping_add(1);
        match body.as_slice() {
            [0xff, ..] => break,
            // An anonymous account has matched, so send COM_QUIT.
            [0, ..] => return server.write_all(&[1, 0, 0, 0, 1]).await,
            // The SHA-256 methods send an empty password as one zero.
            [0xfe, method @ ..] if !method.starts_with(b"mysql_native_password") => {
                server.write_all(&[1, 0, 0, next, 0]).await?;
            }
            _ => server.write_all(&[0, 0, 0, next]).await?,
        }
    }
    Ok(())
}

/// A packet's sequence number and payload.
async fn mysql_packet(server: &mut Pipe) -> io::Result<(u8, Vec<u8>)> {
    let header = server.read_u32_le().await?;
    Ok(((header >> 24) as u8, read(server, header & 0xff_ffff).await?))
}

async fn redis(server: &mut Pipe) -> io::Result<()> {
    server.write_all(b"*1\r\n$4\r\nPING\r\n").await?;
    let kind = server.read_u8().await?;
    expect(matches!(kind, b'+' | b'-'))?;
    let mut line = Vec::new();
    BufReader::new(server.take(MESSAGE_MAX as u64)).read_until(b'\n', &mut line).await?;
    // `DENIED` is protected mode, which refuses every client from this host. `MASTERDOWN` is a stale replica.
    if ["LOADING", "DENIED", "MASTERDOWN"].iter().any(|it| line.starts_with(it.as_bytes())) {
        return Err(not_ready(&line));
    }
    expect(kind == b'-' || line == b"PONG\r\n")
}

/// Sends `{ping: 1, $db: "admin"}` in an OP_MSG, which servers know since 3.6.
async fn mongodb(server: &mut Pipe) -> io::Result<()> {
    // The length, request 1, no earlier request, opcode 2013, no flags, and a section of kind 0.
    let head = b"\x33\0\0\0\x01\0\0\0\0\0\0\0\xdd\x07\0\0\0\0\0\0\0".as_slice();
    let command = b"\x1e\0\0\0\x10ping\0\x01\0\0\0\x02$db\0\x06\0\0\0admin\0\0".as_slice();
    server.write_all(&[head, command].concat()).await?;
    let length = server.read_u32_le().await?;
    let reply = read(server, length.wrapping_sub(4)).await?;
    expect(reply.get(4..12).is_some_and(|it| it == b"\x01\0\0\0\xdd\x07\0\0"))?;
    let has = |field: &[u8]| reply.windows(field.len()).any(|it| it == field);
    // `ok: 1`, as a double or an integer.
    match has(b"\x01ok\0\0\0\0\0\0\0\xf0\x3f") || has(b"\x10ok\0\x01\0\0\0") {
        true => Ok(()),
        false => Err(not_ready(b"the command `ping` failed")),
    }
}

/// Connects with MQTT 3.1.1. A clean session without a client ID displaces no other client.
async fn mqtt(server: &mut Pipe) -> io::Result<()> {
    server.write_all(b"\x10\x0c\0\x04MQTT\x04\x02\0\x3c\0\0").await?;
    match server.read_u32().await?.to_be_bytes() {
        [0x20, 2, _, 0] => server.write_all(b"\xe0\0").await,
        [0x20, 2, _, 3] => Err(not_ready(b"server unavailable")),
        [kind, ..] => expect(kind == 0x20),
    }
}

async fn read(server: &mut Pipe, length: u32) -> io::Result<Vec<u8>> {
    expect(length as usize <= MESSAGE_MAX)?;
    let mut bytes = vec![0; length as usize];
    server.read_exact(&mut bytes).await?;
    Ok(bytes)
}

fn expect(is_valid: bool) -> io::Result<()> {
    if is_valid { Ok(()) } else { Err(ErrorKind::InvalidData.into()) }
}

fn not_ready(message: &[u8]) -> io::Error {
    let message = String::from_utf8_lossy(message);
    let printable = message.chars().filter(|letter| !letter.is_control());
    io::Error::new(ErrorKind::ResourceBusy, String::from_iter(printable.take(REASON_CHARS_MAX)))
}

#[cfg(test)]
mod tests {
    use skep_api::ServerProtocol::{MongoDb, Mqtt, MySql, Postgres, Redis, Tcp};

    use super::*;

    async fn verdict(protocol: ServerProtocol, response: &[u8]) -> String {
        let (near, mut server) = Pipe::pair();
        server.write_all(response).await.unwrap();
        server.shutdown().await.unwrap();
        run(protocol, near).await.err().unwrap_or_else(|| "passes".to_owned())
    }

    #[tokio::test]
    async fn a_refused_login_passes_and_a_server_that_is_not_ready_fails() {
        let pong = b"\x26\0\0\0\x07\0\0\0\x01\0\0\0\xdd\x07\0\0\0\0\0\0\0\
                     \x11\0\0\0\x01ok\0\0\0\0\0\0\0\xf0\x3f\0";
        let cases: &[(ServerProtocol, &[u8], &str)] = &[
            (Postgres, b"R\0\0\0\x08\0\0\0\x03", "passes"),
            (Postgres, b"E\0\0\0\x0cC28000\0\0", "passes"),
            (Postgres, b"E\0\0\0\x16C57P03\0Mstarting\0\0", "not ready: starting"),
            (MySql, b"\x01\0\0\0\x0a\x01\0\0\x02\xfe\x01\0\0\x04\xff", "passes"),
            (MySql, b"\x0a\0\0\0\xff\x69\x04blocked", "not ready: blocked"),
            (Redis, b"+PONG\r\n", "passes"),
            (Redis, b"-NOAUTH\r\n", "passes"),
            (Redis, b"-LOADING\r\n", "not ready: LOADING"),
            (Redis, b"-MASTERDOWN\r\n", "not ready: MASTERDOWN"),
            (Postgres, b"E\0\0\0\x05\0", "PostgreSQL protocol"),
            (MongoDb, pong, "passes"),
            (Mqtt, b"\x20\x02\0\x05", "passes"),
            (Mqtt, b"\x20\x02\0\x03", "not ready: server unavailable"),
            (Tcp, b"220", "passes"),
            (Tcp, b"", "during the TCP probe"),
        ];
        for (protocol, response, expected) in cases {
            let verdict = verdict(*protocol, response).await;
            assert!(verdict.ends_with(expected), "{protocol} {response:?}: {verdict}");
        }
    }

    #[tokio::test]
    async fn another_kind_of_server_fails() {
        for protocol in [Postgres, MySql, Redis, MongoDb, Mqtt] {
            assert!(verdict(protocol, b"HTTP/1.1 400 Bad Request\r\n").await.contains("is not in"));
            assert!(verdict(protocol, b"").await.contains("closed the connection"));
        }
    }
}
