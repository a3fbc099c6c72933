//! Connections to scripted servers, for the tests of each client.

use skep_api::Bytes;
use skep_runtime_base::{MemoryBudget, Pipe};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{Endpoint, Stream};

/// A connection of a task with 1 MiB of memory, and the server's end of it.
pub fn connected() -> (Stream, Pipe) {
    let memory = MemoryBudget::standalone(Bytes::mib(1));
    let endpoint = Endpoint { scheme: "test", host: "db".to_owned(), port: 1 };
    let (near, far) = Pipe::pair();
    (Stream::new(near, endpoint, memory, Box::new(())), far)
}

/// A connection to a server that sends these bytes, whatever it is asked, and then hangs up.
pub fn scripted(script: impl Into<Vec<u8>>) -> Stream {
    let (stream, mut server) = connected();
    let script = script.into();
    tokio::spawn(async move {
        server.write_all(&script).await?;
        server.shutdown().await?;
        server.read_to_end(&mut Vec::new()).await
    });
    stream
}
