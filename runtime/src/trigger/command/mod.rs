//! The command trigger: runs one instance until it returns.

mod invoke;

use std::sync::Arc;
use std::time::Instant;

use futures_util::future::BoxFuture;
use skep_api::{App, Durations, Error, Probe, TriggerKind};
use skep_executor::Executor;
use wasmtime::{Engine, InstancePre, Module, Store, TypedFunc};
use wasmtime_wasi::p2;

use super::component::{Component, Loaded};
#[cfg(feature = "wasi-0-3")]
use super::entry::EntryPoint;
use super::{Linked, Part, Running, Trigger, trap};
use crate::code::START;
use crate::host::children::{ComponentKind, Program};
use crate::host::engine::Engines;
use crate::host::state::{HasState, StoreData, store};
use crate::host::task::Task;
use crate::host::{preview1, snapshot};
use crate::{Outcome, PrepareError, RequestCounts};

const NO_COMMAND: &str =
    "the component only exports functions; call one with `skep service run --invoke`";

/// Of the two interpreters, only JavaScript's imports this, in every release.
const JAVASCRIPT_IMPORT: &str = "fermyon:spin/key-value@";

pub(super) struct CommandTrigger;

struct Command {
    engines: Arc<Engines>,
    part: Part,
}

/// A command's entry point, linked with the host.
pub(super) enum Export {
    /// Of a core module.
    Preview1(InstancePre<StoreData>),
    V2(p2::bindings::CommandPre<StoreData>),
    /// Of WASI 0.3.
    #[cfg(feature = "wasi-0-3")]
    V3(EntryPoint),
    /// It has only functions for `--invoke`.
    Library(wasmtime::component::InstancePre<StoreData>),
}

/// An instance that has not run yet.
pub(super) enum Guest {
    Preview1(TypedFunc<(), ()>),
    V2(p2::bindings::Command),
    #[cfg(feature = "wasi-0-3")]
    V3(wasmtime::component::TypedFunc<(), (Result<(), ()>,)>),
}

/// Links a preview 1 module.
pub(super) fn link_module(module: &Module) -> Result<Linked, PrepareError> {
    let start = module.get_export(START);
    let start = start.as_ref().and_then(|export| export.func());
    if start.is_none_or(|start| start.params().len() + start.results().len() > 0) {
        let reason = format!("its `{START}` is not a function without parameters and results");
        return Err(PrepareError::Module(reason));
    }
    let linked = preview1::linker(module.engine()).and_then(|all| all.instantiate_pre(module));
    let linked = linked.map_err(|error| PrepareError::Module(format!("{error:#}")))?;
    Ok(Box::new(Export::Preview1(linked)))
}

impl Trigger for CommandTrigger {
    fn kind(&self) -> TriggerKind {
        TriggerKind::Command
    }

    fn link(&self, loaded: &mut Loaded<'_>) -> Result<Linked, PrepareError> {
        if loaded.export().is_empty() {
            return Ok(Box::new(Export::Library(loaded.link(Ok)?)));
        }
        #[cfg(feature = "wasi-0-3")]
        if loaded.is_wasi_0_3() {
            let entry = loaded.link(|pre| EntryPoint::new(pre, "wasi:cli/run", "run"))?;
            return Ok(Box::new(Export::V3(entry)));
        }
        Ok(Box::new(Export::V2(loaded.link(p2::bindings::CommandPre::new)?)))
    }

    fn start(&self, engines: &Arc<Engines>, part: Part) -> Arc<dyn Running> {
        Arc::new(Command { engines: engines.clone(), part })
    }

    fn start_app(
        &self,
        engines: &Arc<Engines>,
        _: &Arc<Task>,
        _: &App,
        parts: &[Part],
        invoked: &[usize],
    ) -> Result<Arc<dyn Running>, Error> {
        match invoked {
            [index] => Ok(self.start(engines, parts[*index].clone())),
            _ => Err(Error::invalid("a command trigger needs exactly one component")),
        }
    }

    fn default_probe(&self) -> Probe {
        Probe::Default
    }
}

#[skep_async_impl::async_impl]
impl Running for Command {
    async fn run(self: Arc<Self>, executor: &Executor) -> Option<Outcome> {
        let (Part { component, task }, engines) = (self.part.clone(), self.engines.clone());
        let guest = async move {
            tokio::select! {
                biased;
                () = task.stops.killed.cancelled() => None,
                outcome = run(component.linked(), &task, &engines.instantiations) => Some(outcome),
            }
        };
        executor.spawn(&self.part.task.account, guest).abort_on_drop().await?
    }

    /// A command is not invoked for events. Its load shows as CPU time and connections.
    fn load(&self) -> RequestCounts {
        RequestCounts::default()
    }

    fn is_idle(&self) -> bool {
        false
    }
}

impl Program for Component {
    fn kind(&self, is_interpreter: bool) -> ComponentKind {
        if !self.has_trigger(TriggerKind::Command) || matches!(self.linked(), Export::Library(_)) {
            ComponentKind::Other
        } else if !is_interpreter {
            ComponentKind::Command
        } else if self.imports().iter().any(|name| name.starts_with(JAVASCRIPT_IMPORT)) {
            ComponentKind::JavaScript
        } else {
            ComponentKind::Python
        }
    }

    fn run(&self, task: Arc<Task>) -> BoxFuture<'static, Outcome> {
        let component = self.clone();
        Box::pin(async move { run(component.linked(), &task, &Durations::default()).await })
    }
}

/// Runs a command to its end, and records how long its instantiation took.
async fn run(command: &Export, task: &Arc<Task>, instantiations: &Durations) -> Outcome {
    let began = Instant::now();
    let mut store = store(command.engine(), task);
    // Declared after the store, so that it is dropped first.
    let _bodies = store.state().client.bodies.settle_on_drop();
    if let Some(call) = &task.grant.invoke {
        return Box::pin(invoke::run(command, &mut store, task, call)).await;
    }
    if let Some((modules, linked)) = task.snapshot_modules.as_ref().zip(command.component()) {
        let created = Box::pin(snapshot::create(&mut store, linked, modules)).await;
        return created
            .map_or_else(|it| trap::outcome(store.state(), &it), |()| Outcome::Exited(0));
    }
    if matches!(command, Export::Library(_)) {
        return Outcome::Failed(NO_COMMAND.to_owned());
    }
    let guest = command.instantiate(&mut store).await;
    instantiations.add(began.elapsed());
    let outcome = match guest {
        Ok(guest) => guest.run(&mut store).await,
        Err(error) => trap::outcome(store.state(), &error),
    };
    store.state().note_end(&outcome);
    // A core module's sockets belong to the task.
    task.stops.note_end(&outcome);
    outcome
}

impl Export {
    /// `None` for a core module.
    fn component(&self) -> Option<&wasmtime::component::InstancePre<StoreData>> {
        match self {
            Self::Preview1(_) => None,
            Self::V2(command) => Some(command.instance_pre()),
            #[cfg(feature = "wasi-0-3")]
            Self::V3(command) => Some(command.instance_pre()),
            Self::Library(library) => Some(library),
        }
    }

    pub(super) fn engine(&self) -> &Engine {
        match self {
            Self::Preview1(module) => module.module().engine(),
            Self::V2(command) => command.engine(),
            #[cfg(feature = "wasi-0-3")]
            Self::V3(command) => command.engine(),
            Self::Library(library) => library.engine(),
        }
    }

    pub(super) async fn instantiate(
        &self,
        store: &mut Store<StoreData>,
    ) -> wasmtime::Result<Guest> {
        match self {
            Self::Preview1(module) => {
                let instance = module.instantiate_async(&mut *store).await?;
                instance.get_typed_func(store, START).map(Guest::Preview1)
            }
            Self::V2(command) => command.instantiate_async(store).await.map(Guest::V2),
            #[cfg(feature = "wasi-0-3")]
            Self::V3(command) => command.instantiate_async(store).await.map(Guest::V3),
            Self::Library(_) => Err(wasmtime::format_err!("{NO_COMMAND}")),
        }
    }
}

impl Guest {
    pub(super) async fn run(&self, store: &mut Store<StoreData>) -> Outcome {
        let result = match self {
            Self::Preview1(start) => start.call_async(&mut *store, ()).await.map(Ok),
            Self::V2(command) => command.wasi_cli_run().call_run(&mut *store).await,
            #[cfg(feature = "wasi-0-3")]
            Self::V3(command) => {
                let run =
                    store.run_concurrent(async |store| command.call_concurrent(store, ()).await);
                run.await.flatten().map(|(result,)| result)
            }
        };
        match result {
            Ok(Ok(())) => Outcome::Exited(0),
            Ok(Err(())) => Outcome::Exited(1),
            Err(error) => trap::outcome(store.state(), &error),
        }
    }
}
