//! Records that change how a released call is performed.

use serde::{Deserialize, Serialize};

use crate::Record;

/// With a deploy, update or rollback: if that gives anything up, the leader writes nothing. Its
/// response then has this record too, and the losses as its warnings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossesFirst {}

impl Record for LossesFirst {
    const KIND: &'static str = "losses-first";
}
