//! One sandbox: a WebAssembly component, and all that it may touch.
//!
//! A [`Runtime`] prepares components (checks, compiles, caches) and starts them. What a task may
//! touch comes in its [`Plan`], and nothing else can be reached: no host file, variable, socket or
//! clock but the wall's. Its files are one tree of read-only files in memory, folders in memory and
//! folders of volumes; its sockets lead to the plan's [`Network`], which is not the host's; its
//! lines go to the plan's [`Output`].
//!
//! The crate knows no service, node or cluster: those who make plans do.
//!
//! Modules of WASI preview1 are made components when they are compiled, and are commands.
//!
//! Two kinds of component run (WASI 0.2, and 0.3 with the feature `wasi-0-3`): a *command* runs until it returns or is stopped; an *http
//! handler* gets an instance for each request, or for several one after the other, on the connections that
//! [`Sandbox::serve`] is given. Guests run on threads of their own, as many as there are cores: each
//! task gets CPU time by its weight and within its quota, and yields when another one has to go
//! first, so that a busy loop neither blocks others nor survives its stop.
//!
//! Every way a guest could take more than its share has a named limit: [`MEMORY_DEFAULT`],
//! [`LOG_RATE_MAX`], [`REQUESTS_MAX`], [`REQUESTS_QUEUED_MAX`], [`PIPE_BUFFER_MAX`], [`BACKLOG_MAX`],
//! [`INBOX_MAX`], [`LINE_MAX`], [`MEMORY_ENTRY_COST`], [`OPEN_FILES_MAX`], [`PATH_MAX`],
//! [`CODE_CACHE_MAX`], and those of its grant.

mod app;
mod cache;
mod code;
mod command;
mod compiler;
mod component;
mod confined;
mod cpu;
mod datagram;
mod descriptors;
mod engine;
#[cfg(feature = "wasi-0-3")]
mod entry;
mod executor;
mod files;
mod heap;
mod host;
mod http;
mod interfaces;
mod lifecycle;
mod listener;
mod memory;
mod network;
mod outcome;
#[cfg(feature = "wasi-0-3")]
mod p3;
mod panic;
mod pipe;
mod plan;
#[cfg(feature = "compiler")]
mod preview1;
mod process;
mod rate;
mod resolver;
mod runtime;
mod sandbox;
mod secret;
mod slots;
mod sockets;
mod sql_memory;
mod state;
mod stdio;
mod store;
mod target;
mod task;
mod ticker;
mod trap;
mod variables;

pub use app::AppPart;
pub use cache::CODE_CACHE_MAX;
pub use code::let_go_of_code;
pub use compiler::{CompileElsewhere, CompileLimit, Compiled};
#[cfg(feature = "compiler")]
pub use compiler::{CompileLimits, Compiler, compile_if_asked};
pub use component::{Component, PrepareError};
pub use confined::{
    ConfinedImage, ConfinedPart, ConfinedRequestPermit, ConfinedSandbox, Confinement,
    DirectoryAccess, TenantLoad, TenantRuntime, Tenants, run_confined_if_asked,
};
pub use datagram::{DATAGRAM_COST, DATAGRAM_MAX, Datagram, INBOX_MAX, Inbox, InboxHandle, inbox};
pub use descriptors::{FileShare, FileSlot};
pub use files::{
    DiskReserve, FileTree, ImageFiles, MEMORY_ENTRY_COST, OPEN_FILES_MAX, PATH_MAX, Space, TaskFile,
};
pub use heap::{configure_heap, give_back_memory};
pub use http::{
    Forwarded, HttpBody, HttpError, REQUESTS_MAX, REQUESTS_QUEUED_MAX, RequestCounts, ServeError,
    UploadWatch, Visit, http_server,
};
#[cfg(feature = "wasi-0-3")]
pub use interfaces::HOST_INTERFACES_0_3;
pub use interfaces::{HOST_INTERFACES, PREVIEW1, host_links, host_offers, required_platform};
pub use listener::{BACKLOG_MAX, Listener, ListenerHandle, listener};
pub use memory::{INSTANCE_COST, MEMORY_DEFAULT};
pub use network::{Answerer, Connection, Network, NetworkError, Server};
pub use outcome::Outcome;
pub use pipe::{PIPE_BUFFER_MAX, Pipe, PipeReader, PipeWriter};
pub use plan::{
    Answered, FileData, Output, OutputStream, Plan, PlanDir, PlanDirSource, PlanExtension,
    PlanFile, Tracer,
};
pub use process::ProcessLimits;
pub use rate::{LOG_BURST_MAX, LOG_RATE_MAX};
pub use resolver::use_built_in_resolvers;
pub use runtime::{Load, Runtime, RuntimeConfig};
pub use sandbox::{AGAIN_OUTPUT_MAX, Sandbox, SandboxStats, StartError};
pub use secret::lock_secret;
pub use sql_memory::SqlMemory;
pub use stdio::LINE_MAX;
pub use store::{
    KeyPage, KeyValueStore, SqlConnection, SqlRows, SqlValue, StoreError, StoreResult, Stores,
};
pub use target::{compiler_architectures, engine_name};
