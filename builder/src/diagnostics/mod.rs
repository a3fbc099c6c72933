//! What a build tells its user: errors, and each choice with the file and line that caused it.

mod error;
mod report;
mod unknowns;
pub(crate) mod warnings;

pub use self::error::{Error, Result};
pub(crate) use self::report::Origin;
pub use self::report::{Guesses, Report};
pub(crate) use self::unknowns::ACCEPT_ARGUMENT;
pub use self::unknowns::Unknowns;
pub(crate) use self::warnings::Effect;
