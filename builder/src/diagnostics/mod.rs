//! What a build tells its user: errors, and each choice with the file and line that caused it.

mod error;
mod report;
mod unknowns;

pub use self::error::{Error, Result};
pub(crate) use self::report::Origin;
pub use self::report::{Guesses, Report};
pub use self::unknowns::Unknowns;
pub(crate) use self::unknowns::{ACCEPT_ARGUMENT, Effect};
