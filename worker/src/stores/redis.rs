//! Key-value data in a Redis or Valkey server.
//!
//! Connections go through the task's own network, so its egress rules apply as if the guest had
//! connected. The server is not trusted: each reply is read within bounds before it is parsed.

use std::error::Error;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use futures_util::FutureExt;
use parking_lot::Mutex;
use redis::{Cmd, FromRedisValue, cmd};
use skep_api::{RedisServer, SecretBytes};
use skep_runtime::{FileData, Network, NetworkError, Pipe, Plan, StoreResult};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::sync::Semaphore;

use super::{
    BATCH_KEYS_MAX, MESSAGE_BYTES_MAX, PAGE_KEYS_MAX, Request, Response, blob, check_size, failed,
    number,
};

/// One task's connections to a server; more calls wait.
const CONNECTIONS_MAX: usize = 8;
/// The arrays in a reply: `SCAN` has two.
const ARRAYS_MAX: usize = 2;
/// Sets the key to the first argument if its value is the second, or if both are missing.
const SWAP: &str = "if redis.call('GET', KEYS[1]) ~= (ARGV[2] or false) then return 0 end \
                    redis.call('SET', KEYS[1], ARGV[1]) return 1";

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;
type Connection = BufReader<Pipe>;

pub(super) struct Redis {
    server: RedisServer,
    password: Option<SecretBytes>,
    network: Arc<dyn Network>,
    idle: Mutex<Vec<Connection>>,
    permits: Semaphore,
}

impl Redis {
    pub(super) fn new(server: RedisServer, plan: &Plan) -> Self {
        let file = plan.files.iter().find(|file| Some(&file.path) == server.password_file.as_ref());
        let password = match file.map(|file| &file.data) {
            Some(FileData::Secret(secret)) => Some(secret.clone()),
            _ => None,
        };
        let (network, permits) = (plan.network.clone(), Semaphore::new(CONNECTIONS_MAX));
        Self { server, password, network, idle: Mutex::default(), permits }
    }

    pub(super) async fn call(&self, request: Request) -> StoreResult<Response> {
        let call = async {
            let _permit = self.permits.acquire().await;
            let mut connection = self.connection().await?;
            let response = apply(&mut connection, request).await?;
            self.idle.lock().push(connection);
            Result::Ok(response)
        };
        let RedisServer { host, port, .. } = &self.server;
        call.await.map_err(|error| failed(format!("Redis server {host}:{port}: {error}")))
    }

    async fn connection(&self) -> Result<Connection> {
        while let Some(mut idle) = self.idle.lock().pop() {
            // An idle connection is readable only if the server has closed it.
            if idle.fill_buf().now_or_never().is_none() {
                return Ok(idle);
            }
        }
        let mut connection = BufReader::new(self.dial().await?);
        if self.password.is_some() || self.server.user.is_some() {
            let password = self.password.as_ref().map_or(&[][..], SecretBytes::expose);
            // `echo` and editors end a secret with a line break.
            let password = password.strip_suffix(b"\n").unwrap_or(password);
            let password = password.strip_suffix(b"\r").unwrap_or(password);
            query::<()>(&mut connection, cmd("AUTH").arg(&self.server.user).arg(password)).await?;
        }
        if self.server.database != 0 {
            query::<()>(&mut connection, cmd("SELECT").arg(self.server.database)).await?;
        }
        Ok(connection)
    }

    async fn dial(&self) -> Result<Pipe> {
        let addresses = match self.server.host.parse::<IpAddr>() {
            Ok(address) => vec![address],
            Err(_) => self.network.resolve(&self.server.host).await?,
        };
        let mut last = NetworkError::NameUnknown;
        for address in addresses {
            match self.network.connect(SocketAddr::new(address, self.server.port)).await {
                Ok(connection) => return Ok(connection.pipe),
                Err(error) => last = error,
            }
        }
        Err(last.into())
    }
}

async fn apply(server: &mut Connection, request: Request) -> Result<Response> {
    let mut response = Response::default();
    match request {
        Request::Get(get) if get.keys.is_empty() => {}
        Request::Get(get) => {
            let values: Vec<Option<Vec<u8>>> = query(server, cmd("MGET").arg(get.keys)).await?;
            response.values = values.into_iter().map(blob).collect();
        }
        Request::Exists(key) => response.number = query(server, cmd("EXISTS").arg(key)).await?,
        Request::List(cursor) => {
            let options = ("COUNT", PAGE_KEYS_MAX, "TYPE", "string");
            let (next, names): (u64, _) =
                query(server, cmd("SCAN").arg(cursor).arg(options)).await?;
            response = Response { names, ..number(next.cast_signed()) };
        }
        // A batch either sets or deletes.
        Request::Put(put) => {
            let Some(first) = put.entries.first() else { return Ok(response) };
            let mut command = cmd(if first.value.is_some() { "MSET" } else { "DEL" });
            for entry in put.entries {
                command.arg(entry.key).arg(entry.value);
            }
            query::<()>(server, &command).await?;
        }
        Request::Increment(it) => {
            response.number = query(server, cmd("INCRBY").arg(it.key).arg(it.delta)).await?;
        }
        Request::Swap(it) => {
            let arguments = (SWAP, 1, it.key, it.value, it.expected);
            response.number = query(server, cmd("EVAL").arg(arguments)).await?;
        }
        Request::Sql(_) => return Err("SQL is not a key-value request".into()),
    }
    Ok(response)
}

async fn query<T: FromRedisValue>(server: &mut Connection, command: &Cmd) -> Result<T> {
    server.write_all(&command.get_packed_command()).await?;
    let reply = read_reply(server).await?;
    Ok(redis::from_redis_value(redis::parse_redis_value(&reply)?.extract_error()?)?)
}

/// Reads the bytes of one RESP2 reply.
async fn read_reply(server: impl AsyncBufRead + Unpin) -> Result<Vec<u8>> {
    let mut server = server.take(MESSAGE_BYTES_MAX as u64);
    let (mut reply, mut missing, mut arrays) = (Vec::new(), 1, 0);
    while missing > 0 {
        let start = reply.len();
        server.read_until(b'\n', &mut reply).await?;
        let line = reply[start..].strip_suffix(b"\r\n").ok_or("the reply is incomplete")?;
        let count = || Result::Ok(str::from_utf8(&line[1..])?.parse::<usize>()?);
        missing -= 1;
        match line {
            [b'+' | b'-' | b':', ..] | b"$-1" => {}
            [b'*', ..] if arrays < ARRAYS_MAX && count()? <= BATCH_KEYS_MAX => {
                (missing, arrays) = (missing + count()?, arrays + 1);
            }
            [b'$', ..] => {
                let (start, end) = (reply.len(), count()?.saturating_add(reply.len() + 2));
                check_size("result", end, MESSAGE_BYTES_MAX)?;
                reply.resize(end, 0);
                server.read_exact(&mut reply[start..]).await?;
            }
            _ => return Err("unexpected reply".into()),
        }
    }
    Ok(reply)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn replies_are_framed_and_bounded() {
        let reply = "*2\r\n$1\r\n0\r\n*2\r\n$-1\r\n$2\r\n\r\n\r\n";
        let read = read_reply(format!("{reply}+NEXT\r\n").as_bytes()).await.unwrap();
        assert_eq!(read, reply.as_bytes());
        for bad in ["", "\r\n", "$99999999999\r\n", "*99999999\r\n", "*1\r\n*1\r\n*1\r\n:1\r\n"] {
            assert!(read_reply(bad.as_bytes()).await.is_err(), "{bad:?}");
        }
        assert!(read_reply(BufReader::new(tokio::io::repeat(b'+'))).await.is_err());
    }
}
