//! Commands: one instance, from its start until it returns.

use std::sync::Arc;
use std::time::Instant;

use skep_api::Durations;
use wasmtime::Engine;
use wasmtime_wasi::p2;

use crate::Outcome;
use crate::host::state::{State, store};
use crate::host::task::Task;
use crate::trigger::trap;

/// A command that is linked with the host.
pub(crate) enum Linked {
    V2(p2::bindings::CommandPre<State>),
    /// Of WASI 0.3.
    #[cfg(feature = "wasi-0-3")]
    V3(crate::trigger::entry::EntryPoint),
}

enum Guest {
    V2(p2::bindings::Command),
    #[cfg(feature = "wasi-0-3")]
    V3(wasmtime::component::TypedFunc<(), (Result<(), ()>,)>),
}

/// Runs a command to its end, and notes how long it took to make its instance. Dropping the future ends it
/// where it is.
pub(crate) async fn run(command: &Linked, task: &Arc<Task>, instantiations: &Durations) -> Outcome {
    let began = Instant::now();
    let mut store = store(command.engine(), task);
    // Declared after the store, so that it is dropped first.
    let _bodies = store.data().client.bodies.settle_on_drop();
    let guest = match command {
        Linked::V2(command) => command.instantiate_async(&mut store).await.map(Guest::V2),
        #[cfg(feature = "wasi-0-3")]
        Linked::V3(command) => command.instantiate_async(&mut store).await.map(Guest::V3),
    };
    instantiations.add(began.elapsed());
    let result = match guest {
        Ok(Guest::V2(command)) => command.wasi_cli_run().call_run(&mut store).await,
        #[cfg(feature = "wasi-0-3")]
        Ok(Guest::V3(command)) => {
            let run = store.run_concurrent(async |store| command.call_concurrent(store, ()).await);
            run.await.flatten().map(|(result,)| result)
        }
        Err(error) => Err(error),
    };
    match result {
        Ok(Ok(())) => Outcome::Exited(0),
        Ok(Err(())) => Outcome::Exited(1),
        Err(error) => trap::outcome(store.data(), &error),
    }
}

impl Linked {
    fn engine(&self) -> &Engine {
        match self {
            Self::V2(command) => command.engine(),
            #[cfg(feature = "wasi-0-3")]
            Self::V3(command) => command.engine(),
        }
    }
}
