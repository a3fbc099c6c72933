//! How a machine becomes a node: named join tokens, approval, interrupted joins, and the return of
//! a removed node.

mod approval;
mod join;
mod removed;
#[cfg(test)]
mod tests;
mod token;
mod unfinished;

pub(crate) use self::approval::await_approval;
pub use self::approval::{approve_join, expect_approved, reject_join};
pub use self::join::{JoinRequest, request_join};
pub use self::token::{TokenState, create_token, remove_token, usable_tokens};
pub use self::unfinished::resume_join;
pub(crate) use self::unfinished::{reconcile, wake_at};
pub use crate::state::{Join, JoinState, NamedToken, TokenTerms};
