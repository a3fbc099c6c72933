//! The decisions about stores' data, as pure functions.

mod inventory;
pub mod member;

pub use self::inventory::{IdentityFile, Inventory};

fn refused(message: impl Into<String>) -> skep_api::Error {
    skep_api::Error::new(skep_api::ErrorKind::FailedPrecondition, message)
}
