//! The records of the stacks' claims to images, and of the tags that services follow.

use serde::{Deserialize, Serialize};
use skep_api::Record;

/// Stored under the image's name. It outlasts the stack, and applies until the name is loaded again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BuiltImage {
    pub(crate) stack: String,
    pub(crate) digest: String,
}

impl Record for BuiltImage {
    const KIND: &'static str = "built-image";
}

/// Stored under the name of a loaded image that was pushed, until the name is loaded again. The name
/// then means its registry's image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PushedImage {
    pub(crate) digest: String,
}

impl Record for PushedImage {
    const KIND: &'static str = "pushed-image";
}

/// Marks a service that got such a name. Its key is the service's ID. It stays until the service is
/// removed, because a rollback can return to the name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ScopedImage {}

impl Record for ScopedImage {
    const KIND: &'static str = "scoped-image";
}

/// Stored under the ID of a service that follows its tag, or has done so.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct FollowedTag {
    /// The digest of the last admitted write. An automatic rollback leaves it.
    pub(crate) written: Option<String>,
    /// The digests that failed or were rolled back before that, oldest first.
    pub(crate) failed: Vec<String>,
    /// Whether a stack's credential has written the service while it had this record.
    pub(crate) is_scoped: bool,
    /// Why the tag cannot be followed; empty if it can.
    pub(crate) error: String,
}

impl Record for FollowedTag {
    const KIND: &'static str = "followed-tag";
}
