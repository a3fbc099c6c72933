//! Runs a child of a task for the daemon, until it ends or the daemon closes its stream.

use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;
use skep_api::Error;
use tokio::sync::mpsc;

use super::client::Client;
use super::console::writable;
use super::load::{cached, load};
use crate::confined::protocol::{Ending, FromSpawned, PartSpec, SpawnSpec, ToSpawned};
use crate::os::channel::{Blob, Stream};
use crate::{ChildRequest, Component, Console, OutputStream, Runtime, Sandbox, ShellCode};

/// Starts the children of one task.
pub(super) struct Spawner {
    client: Client,
    runtime: Runtime,
    /// Stays loaded, so that the next child starts quickly.
    shell: Mutex<Option<Component>>,
}

struct Proxy {
    stream: Arc<Stream>,
    input: tokio::sync::Mutex<mpsc::Receiver<Vec<u8>>>,
    terminals: [bool; 3],
}

impl Spawner {
    pub(super) fn new(client: Client, runtime: Runtime) -> Arc<Self> {
        Arc::new(Self { client, runtime, shell: Mutex::default() })
    }

    pub(super) async fn run(self: Arc<Self>, sandbox: Arc<Sandbox>, spec: SpawnSpec, to: Stream) {
        let SpawnSpec { shell, args, env, directory, terminals, is_health_check } = spec;
        let (stream, (typed, input)) = (Arc::new(to), mpsc::channel(1));
        let console = Arc::new(Proxy { stream: stream.clone(), input: input.into(), terminals });
        let started = async {
            let shell = match &shell {
                Some(part) => Some(self.load_shell(part, &stream).await?),
                None => None,
            };
            let request = ChildRequest { shell, args, env, directory, console, is_health_check };
            sandbox.spawn(request).await
        };
        let started = started.await;
        drop(sandbox);
        let child = match started {
            Ok(child) => child,
            Err(error) => return stream.send(&FromSpawned::Refused(error.message, error.hint)),
        };
        stream.send(&FromSpawned::Started);
        loop {
            tokio::select! {
                outcome = child.wait() => break stream.send(&FromSpawned::Ended(Ending::new(outcome))),
                message = stream.receive() => match message {
                    // The daemon sends input only on request, so there is room.
                    Some(ToSpawned::Input(Blob(bytes))) => drop(typed.try_send(bytes)),
                    Some(ToSpawned::Signal(number)) => child.signal(number),
                    None => break,
                },
            }
        }
    }

    async fn load_shell(&self, part: &PartSpec, stream: &Stream) -> Result<ShellCode, Error> {
        let component = match cached(self.client, part) {
            Some(component) => component,
            None => {
                stream.send(&FromSpawned::WantsCode);
                load(self.client, &self.runtime, part, stream).await?
            }
        };
        *self.shell.lock() = Some(component.clone());
        Ok(component.into())
    }
}

#[async_trait]
impl Console for Proxy {
    fn terminals(&self) -> [bool; 3] {
        self.terminals
    }

    async fn read(&self) -> Vec<u8> {
        let mut input = self.input.lock().await;
        self.stream.send(&FromSpawned::WantsInput);
        match input.recv().await {
            Some(bytes) => bytes,
            // The child is being killed, and must not take its input for complete.
            None => std::future::pending().await,
        }
    }

    fn write(&self, to: OutputStream, bytes: &[u8]) {
        self.stream.send(&FromSpawned::Output(to, Blob(bytes.to_vec())));
    }

    async fn writable(&self) {
        writable(&self.stream).await;
    }
}
