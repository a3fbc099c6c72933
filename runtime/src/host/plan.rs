//! What a sandbox is made of: the grant, and the things it names.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use http::{HeaderMap, Method, StatusCode};
use skep_api::{Bytes, Grant, GrantExtension, SecretBytes};

use crate::{Network, Space, Stores};

/// Everything one task runs with. What is not in here it can't reach.
pub struct Plan {
    /// Arguments, variables, working folder and limits. Its files, folders and networks are for
    /// whoever makes the plan: the runtime takes those below.
    pub grant: Grant,
    /// Read-only files.
    pub files: Vec<PlanFile>,
    /// Folders.
    pub dirs: Vec<PlanDir>,
    /// Its network.
    pub network: Arc<dyn Network>,
    /// Where its lines go.
    pub output: Arc<dyn Output>,
    /// Who is told of the requests that it answers.
    pub tracer: Option<Arc<dyn Tracer>>,
}

/// The part of a plan that [`Plan`], a released type, has no field for.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct PlanExtension {
    /// The extension of the task's grant.
    pub grant: GrantExtension,
    /// The files of the task's image, if it has any.
    pub image_files: Option<crate::ImageFiles>,
    /// The stores that the task may open. With `None`, no store exists.
    pub stores: Option<Arc<dyn Stores>>,
    /// The inputs of each file that was rendered from a template, by its index in [`Plan::files`].
    pub template_inputs: BTreeMap<usize, TemplateInputs>,
}

/// The values that a template read, and that its output may therefore reveal.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct TemplateInputs {
    /// Indices in [`Plan::files`].
    pub files: BTreeSet<usize>,
    /// Indices in the grant's environment.
    pub env: BTreeSet<usize>,
}

/// Why a plan can't be started.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StartError {
    /// A path of the plan is not absolute, or leads upwards.
    #[error("`{0}` is not an absolute path")]
    Path(String),
    /// Two things of the plan want the same place.
    #[error("two files or directories have the target `{0}`")]
    Conflict(String),
    /// The threads that guests run on can't be had.
    #[error("cannot start the threads for components: {0}")]
    Threads(String),
}

impl From<StartError> for skep_api::Error {
    fn from(error: StartError) -> Self {
        match error {
            StartError::Path(_) | StartError::Conflict(_) => Self::invalid(error.to_string()),
            StartError::Threads(_) => Self::internal(error.to_string()),
        }
    }
}

/// A read-only file.
#[derive(Debug, Clone)]
pub struct PlanFile {
    /// Its absolute path in the task.
    pub path: String,
    /// Its mode: a file without a read bit can't be opened.
    pub mode: u32,
    /// Its bytes.
    pub data: FileData,
}

/// The bytes of a file.
#[derive(Debug, Clone)]
pub enum FileData {
    /// Anybody may see them.
    Public(Arc<Vec<u8>>),
    /// Overwritten when the last holder lets go.
    Secret(SecretBytes),
}

impl FileData {
    /// The bytes. Whoever copies them answers for the copy.
    pub(crate) fn bytes(&self) -> &[u8] {
        match self {
            Self::Public(bytes) => bytes,
            Self::Secret(bytes) => bytes.expose(),
        }
    }
}

/// A folder.
#[derive(Debug)]
pub struct PlanDir {
    /// Its absolute path in the task.
    pub path: String,
    /// What stands behind it.
    pub source: PlanDirSource,
    /// Whether the task may only read.
    pub read_only: bool,
}

/// What stands behind a folder.
#[derive(Debug)]
pub enum PlanDirSource {
    /// A folder of the host, and how much may be written to it: no path leads out of it.
    HostDir(cap_std::fs::Dir, Arc<Space>),
    /// So much memory, shared by the task's instances and gone with it. Each file and folder in it
    /// takes its blocks and a little more; zero stands
    /// for [`SCRATCH_DEFAULT`](skep_api::SCRATCH_DEFAULT).
    Memory(Bytes),
}

/// Takes a task's lines.
pub trait Output: Send + Sync {
    /// A line without its end, at most [`LINE_MAX`](crate::LINE_MAX) bytes; a longer one comes in
    /// pieces. Must not wait: the guest is not running meanwhile.
    fn line(&self, stream: OutputStream, text: &[u8]);
}

/// Follows the requests of an http task.
pub trait Tracer: Send + Sync {
    /// A request is given to the task, with its headers as they are left. What comes back wants to know the
    /// answer's status.
    fn begun(&self, method: &Method, path: &str, headers: &mut HeaderMap) -> Option<Answered>;
}

/// Told the status of an answer when that begins; dropped if there is none, because the client went away.
pub type Answered = Box<dyn FnOnce(StatusCode) + Send>;

/// Which of its two outputs a guest wrote to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum OutputStream {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}
