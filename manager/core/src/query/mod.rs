//! Questions about the state that admission, reconcilers and reports share.

pub(crate) mod faults;
pub(crate) mod moves;
pub(crate) mod nodes;
pub(crate) mod orphans;
pub(crate) mod standing;
pub(crate) mod stop;
pub(crate) mod tasks;
pub(crate) mod updates;
