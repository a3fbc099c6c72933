//! Why a component cannot be prepared.

use skep_api::Digest;

use super::compiler::CompileLimit;

/// Why a component can't be run.
#[derive(Debug, Clone, thiserror::Error)]
pub enum PrepareError {
    /// Its file can't be read.
    #[error("can't read the component: {0}")]
    Read(String),
    /// The file's bytes are not those that were asked for.
    #[error("the component's bytes have the digest {found}, not {expected}")]
    Digest {
        /// What was asked for.
        expected: Digest,
        /// What the file has.
        found: Digest,
    },
    /// It is a plain module, and can't be made a component.
    #[error("the module cannot run as a WASI preview1 command: {0}")]
    Module(String),
    /// It is not WebAssembly that can be compiled.
    #[error("cannot compile the component: {0}")]
    Compile(String),
    /// Compiling it takes more than it may.
    #[error("compilation needs more than {0}")]
    Limit(CompileLimit),
    /// The compiler did not get to its end.
    #[error("the compiler crashed: {0}")]
    Compiler(String),
    /// Others were to compile it.
    #[error("{0}")]
    Elsewhere(skep_api::Error),
    /// Its code is for another engine than those that are compiled for here.
    #[error("this node compiles for engine `{own}`, not for `{asked}`")]
    OtherEngine {
        /// What was asked for.
        asked: String,
        /// What this node runs.
        own: String,
    },
    /// Its code can't be written down.
    #[error("cannot cache the compiled code: {0}")]
    Keep(String),
    /// It wants what the host does not have.
    #[error("the component has imports that this host does not provide: {}", .0.join(", "))]
    Imports(Vec<String>),
    /// Its imports do not fit the host's in their types.
    #[error("cannot link the component: {0}")]
    Link(String),
    /// It exports nothing that can be run.
    #[error("it exports neither `wasi:cli/run` nor `wasi:http/incoming-handler` of WASI 0.2")]
    NotRunnable,
    /// The engine could not be made.
    #[error("cannot start the WebAssembly engine: {0}")]
    Engine(String),
}

impl From<PrepareError> for skep_api::Error {
    fn from(error: PrepareError) -> Self {
        let text = error.to_string();
        match error {
            PrepareError::Elsewhere(error) => error,
            PrepareError::OtherEngine { .. } => Self::new(skep_api::ErrorKind::Unavailable, text),
            PrepareError::Read(_)
            | PrepareError::Digest { .. }
            | PrepareError::Engine(_)
            | PrepareError::Compiler(_)
            | PrepareError::Keep(_) => Self::internal(text),
            PrepareError::Limit(CompileLimit::Memory(_)) => {
                Self::invalid(text).hint("raise the limit with `skep daemon --compile-memory`")
            }
            PrepareError::Module(_) => Self::invalid(text)
                .hint("build it for wasm32-wasip2, or as a command for wasm32-wasip1"),
            PrepareError::Imports(_) | PrepareError::NotRunnable => {
                Self::invalid(text).hint("build it for WASI 0.2, as a command or an http handler")
            }
            PrepareError::Compile(_) | PrepareError::Limit(_) | PrepareError::Link(_) => {
                Self::invalid(text)
            }
        }
    }
}

/// Runs a blocking step of a preparation. A panic in it becomes an error.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, PrepareError> + Send + 'static,
) -> Result<T, PrepareError> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| PrepareError::Compile(error.to_string()))?
}
