//! The status of a backup, as every client shows it.

use skep_api::{BackupVerdict, Grade};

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

    /// Its status in a word, with its grade. A fault in its `lineage` comes first.
    pub fn status<'a>(&self, lineage: &'a [pb::LineageItem]) -> (&'a str, Grade) {
        let verdict = BackupVerdict::from(self.verdict);
        match self.lineage_in(lineage).filter(|it| !it.fault.is_empty()) {
            Some(own) => (&own.fault, Grade::Bad),
            None => (verdict.words(), verdict.grade()),
        }
    }
}
