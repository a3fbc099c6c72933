//! The status of a backup, as every client shows it.

use crate::pb;

impl pb::BackupItem {
    /// Its entry in the response to `GetLineage`.
    pub fn lineage_in<'a>(&self, all: &'a [pb::LineageItem]) -> Option<&'a pb::LineageItem> {
        all.iter().find(|it| {
            (&it.kind, &it.name) == (&self.kind, &self.name)
                && (it.node_name.is_empty() || it.node_name == self.node_name)
        })
    }

    /// Whether reports list it apart, because its node is offline and its last backup suffices.
    pub fn is_set_apart(&self) -> bool {
        self.is_offline && self.may_lag && self.as_of_ns.is_some()
    }

    /// Whether a request for a backup still waits for it.
    pub fn is_awaited(&self, requested_ns: u64) -> bool {
        self.as_of_ns < Some(requested_ns) && !self.is_set_apart()
    }

    /// Its status in a word, unless its lineage has a fault.
    pub fn status_word(&self) -> &'static str {
        match self.as_of_ns {
            None => "Missing",
            Some(_) if self.is_set_apart() => "Offline",
            Some(_) if self.age_secs > self.age_limit_secs => "Overdue",
            Some(_) if self.current => "Current",
            Some(_) if !self.error.is_empty() => "Failing",
            Some(_) if self.kind == "store" => "Behind",
            Some(_) => "OK",
        }
    }
}
