//! The host's state for one instance, and the linker that gives the imports access to it.

use std::sync::{Arc, OnceLock};

use skep_host_calls::HostState;
pub(crate) use skep_host_calls::StoreData;
use wasmtime::component::{Linker, ResourceTable};
use wasmtime::{Caller, Engine, Store, StoreContextMut, StoreHookState, UpdateDeadline};
use wasmtime_wasi::cli::StdoutStream;
use wasmtime_wasi::filesystem::WasiFilesystemCtxView;
use wasmtime_wasi::p2::pipe::MemoryInputPipe;
use wasmtime_wasi::{WasiCtx, WasiCtxBuilder, WasiCtxView, WasiView};
use wasmtime_wasi_http::{WasiHttpCtx, WasiHttpCtxView, WasiHttpView};
use wasmtime_wasi_tls::{WasiTlsCtx, WasiTlsCtxView, WasiTlsView};

use crate::host::files::{Files, FilesView};
use crate::host::http::{Client, Trace, response};
use crate::host::labels::Registrar;
use crate::host::lifecycle::{self, OpenStdin, StopSignals};
use crate::host::preview1::Descriptors;
use crate::host::profile::{self, Interpreter};
use crate::host::rewind::handles::close_all;
use crate::host::sockets::{SocketsView, UpstreamWaits};
use crate::host::task::Task;
use crate::limits::memory::{MemoryMeter, handle_bytes};
use crate::{Outcome, OutputStream};

/// The most random bytes per call. The host briefly holds two copies.
const RANDOM_MAX: u64 = 1 << 20;

/// The state that one instance's imports use.
pub(crate) struct State {
    /// Created on first use after [`Self::renew`].
    wasi: Option<WasiCtx>,
    http: WasiHttpCtx,
    /// Created on first use.
    tls: Option<WasiTlsCtx>,
    pub(crate) client: Client,
    pub(crate) response: response::Progress,
    pub(crate) upstream_waits: UpstreamWaits,
    table: ResourceTable,
    /// How many entries of the table stand for handles of earlier requests.
    closed_handles: usize,
    task: Arc<Task>,
    /// The signals that its sockets follow. Created with the first one.
    socket_owner: OnceLock<StopSignals>,
    /// Set during a handler's call, so that dropping the instance then counts as a kill.
    pub(crate) is_in_call: bool,
    files: Files,
    pub(super) descriptors: Descriptors,
    pub(crate) memory: MemoryMeter,
    /// Set once an interpreter has declared its frames.
    pub(super) interpreter: Option<Arc<Interpreter>>,
    #[cfg(feature = "wasi-0-3")]
    pub(crate) process: Option<Box<super::process::Process>>,
}

impl State {
    fn new(task: &Arc<Task>) -> Self {
        if task.interpreter.is_some() {
            task.account.count_kernel_usage();
        }
        let mut table = ResourceTable::new();
        table.set_max_capacity(task.limits.handles as usize);
        Self {
            wasi: Some(wasi_context(task)),
            http: WasiHttpCtx::new(),
            tls: None,
            client: Client::new(task.clone()),
            response: response::Progress::default(),
            upstream_waits: UpstreamWaits::default(),
            table,
            closed_handles: 0,
            task: task.clone(),
            socket_owner: OnceLock::new(),
            is_in_call: false,
            files: Files::of_task(task),
            descriptors: Descriptors::default(),
            memory: MemoryMeter::new(task.memory.clone()),
            interpreter: None,
            #[cfg(feature = "wasi-0-3")]
            process: None,
        }
    }

    /// Ends all that a request has left, as dropping the state would. After an error, it must be dropped.
    pub(crate) fn renew(&mut self) -> wasmtime::Result<()> {
        // Names every field, so that a new one cannot be forgotten.
        let Self {
            wasi,
            http: _,
            tls,
            client,
            response: _,
            upstream_waits: _,
            table,
            closed_handles,
            task,
            socket_owner,
            is_in_call: _,
            files,
            descriptors,
            memory,
            interpreter,
            #[cfg(feature = "wasi-0-3")]
            process,
        } = self;
        drop(client.bodies.settle_on_drop());
        client.trace = Trace::default();
        *closed_handles = close_all(table, *closed_handles)?;
        memory.set_handle_bytes(0)?;
        (*wasi, *tls, *interpreter) = (None, None, None);
        socket_owner.take();
        (*files, *descriptors) = (Files::of_task(task), Descriptors::default());
        #[cfg(feature = "wasi-0-3")]
        process.take();
        Ok(())
    }

    /// Gives a guest that has not run yet other arguments, environment, standard input and output.
    pub(crate) fn redirect(
        &mut self,
        args: &[String],
        env: &[(String, String)],
        stdin: bytes::Bytes,
        stdout: impl StdoutStream + 'static,
    ) {
        let mut wasi = wasi_builder(&self.task);
        wasi.args(args).envs(env).stdin(MemoryInputPipe::new(stdin)).stdout(stdout);
        self.wasi = Some(wasi.build());
    }

    /// Leaves a guest that has not run yet only its log, and what `configure` adds.
    pub(super) fn replace_wasi(&mut self, configure: fn(&mut WasiCtxBuilder)) {
        let mut wasi = wasi_builder(&self.task);
        configure(&mut wasi);
        self.wasi = Some(wasi.build());
    }

    pub(crate) fn task(&self) -> &Arc<Task> {
        &self.task
    }

    pub(crate) fn stops(&self) -> &StopSignals {
        &self.task.stops
    }

    /// Notes how the guest has ended, which decides how its open connections end.
    pub(crate) fn note_end(&self, outcome: &Outcome) {
        if let Some(owner) = self.socket_owner.get() {
            owner.note_end(outcome);
        }
    }

    pub(crate) fn table(&mut self) -> &mut ResourceTable {
        &mut self.table
    }

    pub(crate) fn sockets(&mut self) -> SocketsView<'_> {
        SocketsView {
            table: &mut self.table,
            task: &self.task,
            owner: &self.socket_owner,
            upstream_waits: &self.upstream_waits,
        }
    }

    pub(crate) fn files(&mut self) -> FilesView<'_> {
        let ctx = self.wasi.get_or_insert_with(|| wasi_context(&self.task)).filesystem();
        let wasi = WasiFilesystemCtxView { ctx, table: &mut self.table };
        FilesView { wasi, files: &mut self.files }
    }
}

impl Drop for State {
    fn drop(&mut self) {
        if self.is_in_call {
            self.note_end(&Outcome::Killed);
        }
    }
}

/// Gives access to the state in a store's data.
pub(crate) trait HasState {
    fn state(&self) -> &State;
    fn state_mut(&mut self) -> &mut State;
}

impl HasState for StoreData {
    fn state(&self) -> &State {
        self.get().expect("`store` creates every store")
    }

    fn state_mut(&mut self) -> &mut State {
        self.get_mut().expect("`store` creates every store")
    }
}

/// Wasmtime has no trait for the types that lend a store's data.
macro_rules! has_state {
    ($($context:ty),*) => {$(
        impl HasState for $context {
            fn state(&self) -> &State {
                self.data().state()
            }

            fn state_mut(&mut self) -> &mut State {
                self.data_mut().state_mut()
            }
        }
    )*};
}

has_state!(Store<StoreData>, StoreContextMut<'_, StoreData>, Caller<'_, StoreData>);
has_state!(StoreHookState<'_, StoreData>);

#[cfg(feature = "wasi-0-3")]
impl HasState for wasmtime::component::Access<'_, StoreData> {
    fn state(&self) -> &State {
        use wasmtime::AsContext;

        self.as_context().data().state()
    }

    fn state_mut(&mut self) -> &mut State {
        self.data_mut().state_mut()
    }
}

/// The view that the bindings of `wasi:filesystem` take.
pub(crate) fn files(data: &mut StoreData) -> FilesView<'_> {
    data.state_mut().files()
}

/// The view that the bindings of `wasi:sockets` take.
pub(crate) fn sockets(data: &mut StoreData) -> SocketsView<'_> {
    data.state_mut().sockets()
}

fn wasi_context(task: &Task) -> WasiCtx {
    let mut wasi = wasi_builder(task);
    if task.open_stdin {
        wasi.stdin(OpenStdin(task.stops.requested.clone()));
    } else if let Some(stdin) = &task.streams.stdin {
        stdin.read_ahead();
        wasi.stdin(stdin.clone());
    }
    let (args, env, _) = task.command();
    wasi.args(args).envs(env).stdout(task.streams.output(task, OutputStream::Stdout)).build()
}

/// The settings of WASI that all instances of a task have.
fn wasi_builder(task: &Task) -> WasiCtxBuilder {
    let mut wasi = WasiCtx::builder();
    wasi.stderr(task.streams.output(task, OutputStream::Stderr)).max_random_size(RANDOM_MAX);
    // As under wasmtime, a guest without one starts at the root.
    let (.., cwd) = task.command();
    if cwd != "/" {
        wasi.initial_cwd(cwd);
    }
    wasi
}

/// The state, for access that must not look like a call of the guest.
pub(crate) fn unnoticed(data: &mut StoreData) -> &mut State {
    data.get_unnoticed().expect("`store` creates every store")
}

/// A store for one instance of a task.
pub(crate) fn store(engine: &Engine, task: &Arc<Task>) -> Store<StoreData> {
    let mut store = Store::new(engine, StoreData::new(State::new(task)));
    store.limiter(|data| &mut unnoticed(data).memory);
    store.set_epoch_deadline(1);
    // Lists can overlap in the guest's memory, so their copies can be far larger than it.
    let limit = usize::try_from(task.memory.limit().0).unwrap_or(usize::MAX);
    store.set_hostcall_fuel(store.hostcall_fuel().min(limit));
    #[cfg(feature = "wasi-0-3")]
    crate::host::p3::limit_handles((&mut store).into(), task.limits.handles as usize);
    store.epoch_deadline_callback(|mut store| {
        profile::sample(&store);
        let state = store.state_mut();
        state.memory.set_handle_bytes(handle_bytes(&mut state.table))?;
        #[cfg(feature = "wasi-0-3")]
        crate::host::http::note_yield(&mut store);
        // Yields to the executor, which picks the next job.
        Ok(UpdateDeadline::Yield(1))
    });
    store
}

/// A linker with everything that a guest can import.
pub(crate) fn linker(engine: &Engine) -> wasmtime::Result<Linker<StoreData>> {
    let mut registrar = Registrar::new(Linker::new(engine));
    define_all(&mut registrar)?;
    Ok(registrar.linker)
}

pub(super) fn define_all(to: &mut Registrar<'_>) -> wasmtime::Result<()> {
    crate::host::p2::add_to_linker(to)?;
    lifecycle::add_to_linker(to)?;
    crate::host::tls::add_to_linker(&mut to.linker)?;
    crate::host::add_to_linker(to)?;
    to.linker.allow_shadowing(true);
    response::add_to_linker(to)?;
    #[cfg(feature = "wasi-0-3")]
    {
        crate::host::p3::add_to_linker(to)?;
        crate::host::http::add_senders_to_linker(to)?;
    }
    Ok(())
}

impl HostState for State {
    fn resources(&mut self) -> &mut ResourceTable {
        &mut self.table
    }
}

impl WasiView for State {
    fn ctx(&mut self) -> WasiCtxView<'_> {
        let ctx = self.wasi.get_or_insert_with(|| wasi_context(&self.task));
        WasiCtxView { ctx, table: &mut self.table }
    }
}

impl WasiHttpView for State {
    fn http(&mut self) -> WasiHttpCtxView<'_> {
        WasiHttpCtxView { ctx: &mut self.http, table: &mut self.table, hooks: &mut self.client }
    }
}

impl WasiTlsView for State {
    fn tls(&mut self) -> WasiTlsCtxView<'_> {
        let ctx = self.tls.get_or_insert_with(|| crate::host::tls::context(&self.task));
        WasiTlsCtxView { ctx, table: &mut self.table }
    }
}
