//! Recognises a project, and builds its image with the project's own tools. This is not a stable API.
//!
//! Each layer imports only from those before it.
//!
//! | layer | job | uses the disk |
//! |---|---|---|
//! | `diagnostics` | errors, and choices with the file and line that caused them | no |
//! | `formats` | parsers for other tools' files | no |
//! | `facts` | reads the project's directory once | reads |
//! | `plan` | decides the kind of project, its packages, processes and files, and adapts a stack | no |
//! | `perform` | runs the tools, and assembles the image | reads and writes |
//!
//! `interpreters/`, beside `src/`, has the sources of the Python and JavaScript interpreters and the shell.

mod diagnostics;
mod facts;
mod formats;
mod perform;
mod plan;

pub use diagnostics::{Error, Guesses, Report, Result, Unknowns};
pub use facts::{Disk, LocalDisk, is_generated};
pub use formats::digest_of;
pub use perform::{
    Artifact, BuildFiles, Docker, INSTALL_RUST_TARGET, InterpretedImage, Job, KnownInterpreter,
    SpinImage, Transcript, Unchanged, ask, compose, compose_file, context_metadata,
    export_interpreters, inherited_variables, project_marker, projects_below, shell,
};
pub use plan::dockerfile::start::{Invocation, Launch};
pub use plan::{Service, stack};
