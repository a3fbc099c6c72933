//! Exercises all of `wasi:filesystem` and `wasi:sockets` of WASI 0.3, and prints one deterministic
//! line per step. Tests compare the output of two hosts.
//!
//! - `files PATH`: in that directory, which is empty;
//! - `sockets`: on its own loopback;
//! - `accept`: accepts two connections on port 80, the second after closing the first;
//! - `port PATH`: sends a line to a serial port, and reads one;
//! - `output`: writes a lot to its standard output, as 0.3 does.

mod files;
mod sockets;

use std::fmt::Debug;

use wasip3::wit_bindgen::rt::async_support::{FutureReader, StreamReader, spawn_local};
use wasip3::{cli, wit_stream};

struct Conform;

wasip3::cli::command::export!(Conform);

impl wasip3::exports::cli::run::Guest for Conform {
    async fn run() -> Result<(), ()> {
        let args = cli::environment::get_arguments();
        match args.iter().skip(1).map(String::as_str).collect::<Vec<_>>().as_slice() {
            ["files", path] => files::run(path).await,
            ["port", path] => files::port(path).await,
            ["sockets"] => sockets::run().await,
            ["accept"] => sockets::accept().await,
            ["output"] => output().await,
            _ => return Err(()),
        }
        Ok(())
    }
}

/// Prints a step's result.
fn say(step: &str, result: impl Debug) {
    println!("{step}: {result:?}");
}

/// A stream that yields these bytes.
fn stream(bytes: &[u8]) -> StreamReader<u8> {
    let (mut writer, reader) = wit_stream::new();
    let bytes = bytes.to_vec();
    spawn_local(async move {
        // The reader may stop before the end.
        let _ = writer.write_all(bytes).await;
    });
    reader
}

/// A stream's whole content, and how it ended.
async fn all<E: Debug>(
    (stream, end): (StreamReader<u8>, FutureReader<Result<(), E>>),
) -> (String, Result<(), E>) {
    let bytes = stream.collect().await;
    (bytes.escape_ascii().to_string(), end.await)
}

async fn output() {
    let line = [vec![b'x'; 1023], vec![b'\n']].concat();
    say("written", cli::stdout::write_via_stream(stream(&line.repeat(64))).await);
}
