//! Collects a task's samples, for the Firefox Profiler and for a table of the costliest functions.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use fxprof_processed_profile::{
    CategoryColor, CategoryHandle, Frame, FrameFlags, FrameInfo, Profile, ThreadHandle, Timestamp,
};
use skep_api::OrderBy;
use skep_api::profile::{SAMPLE_PERIOD, SampleBatch};

use crate::out;

/// The rows of the table. The file has the rest.
const ROWS_MAX: usize = 10;

pub(super) struct Report {
    profile: Profile,
    /// All instances of the task share one track.
    thread: ThreadHandle,
    category: CategoryHandle,
    /// For each function, the weight of the samples in itself, and of those that have it on their stack.
    functions: BTreeMap<String, (u64, u64)>,
    weight: u64,
    /// The batches' other fields, combined.
    overall: SampleBatch,
}

impl Report {
    pub(super) fn new(task: &str) -> Self {
        let mut profile = Profile::new(task, SystemTime::now().into(), SAMPLE_PERIOD.into());
        let process = profile.add_process(task, 1, timestamp(0));
        let thread = profile.add_thread(process, 1, timestamp(0), true);
        let category = profile.add_category("Task", CategoryColor::Blue);
        profile.set_symbolicated(true);
        let (functions, weight, overall) = Default::default();
        Self { profile, thread, category, functions, weight, overall }
    }

    /// Adds the JSON of a batch. `None` if it is invalid.
    pub(super) fn add(&mut self, json: &[u8]) -> Option<()> {
        let batch: SampleBatch = serde_json::from_slice(json).ok()?;
        let frames = Vec::from_iter(batch.functions.iter().map(|name| {
            let frame = Frame::Label(self.profile.intern_string(name));
            let info = FrameInfo {
                frame,
                category_pair: self.category.into(),
                flags: FrameFlags::empty(),
            };
            self.profile.intern_frame(self.thread, info)
        }));
        for sample in &batch.samples {
            let (mut stack, weight) = (None, u64::from(sample.weight));
            for index in sample.stack.iter().rev() {
                stack = Some(self.profile.intern_stack(
                    self.thread,
                    stack,
                    *frames.get(*index as usize)?,
                ));
            }
            let (at, cpu) = (timestamp(sample.at_ms), SAMPLE_PERIOD * u32::from(sample.weight));
            self.profile.add_sample(self.thread, at, stack, cpu.into(), sample.weight.into());
            // A recursive function counts once.
            for index in BTreeSet::from_iter(&sample.stack) {
                let name = batch.functions[*index as usize].clone();
                let (own, total) = self.functions.entry(name).or_default();
                *own += if sample.stack.first() == Some(index) { weight } else { 0 };
                *total += weight;
            }
            self.weight += weight;
        }
        self.overall.until_ms = batch.until_ms;
        self.overall.dropped = self.overall.dropped.saturating_add(batch.dropped);
        self.overall.lacks_names |= batch.lacks_names;
        self.overall.lacks_app_functions |= batch.lacks_app_functions;
        Some(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.weight == 0
    }

    /// The time that the batches cover.
    pub(super) fn duration(&self) -> Duration {
        Duration::from_millis(self.overall.until_ms.into())
    }

    pub(super) fn extent(&self) -> String {
        format!("{} samples from {:.1}s", self.weight, self.duration().as_secs_f64())
    }

    /// What the profile cannot show.
    pub(super) fn warnings(&self) -> Vec<String> {
        let SampleBatch { dropped, lacks_names, lacks_app_functions, .. } = self.overall;
        let interpreter = "the image's interpreter does not reveal the app's functions to this node, so \
                           these are its own; build the image again with the node's release of Skep";
        let names = "the component has no function names; build it without stripping them";
        let full = format!("{dropped} samples were dropped, because the node's buffer was full");
        let all = [
            (lacks_app_functions, interpreter),
            (lacks_names, names),
            (dropped > 0, full.as_str()),
        ];
        all.iter()
            .filter(|it| it.0)
            .map(|(_, text)| crate::warnings::condition(text).into())
            .collect()
    }

    /// The functions that took the most time themselves.
    pub(super) fn summary(&self) -> String {
        let mut functions = Vec::from_iter(self.functions.iter().filter(|(_, (own, _))| *own > 0));
        functions.order_by_key(|(_, weights)| Reverse(**weights));
        let share = |weight: u64| format!("{:.1}%", 100.0 * weight as f64 / self.weight as f64);
        let rows = functions.into_iter().take(ROWS_MAX);
        let rows = rows.map(|(name, (own, total))| vec![share(*own), share(*total), name.clone()]);
        out::table(["SELF", "TOTAL", "FUNCTION"].map(String::from).into(), rows.collect())
    }

    pub(super) fn to_json(&self) -> serde_json::Result<Vec<u8>> {
        serde_json::to_vec(&self.profile)
    }
}

fn timestamp(ms: u32) -> Timestamp {
    Timestamp::from_millis_since_reference(ms.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_joined_by_their_functions_names() {
        let mut report = Report::new("web.1");
        for batch in [
            r#"{"functions":["slow","main"],"samples":[{"at_ms":5,"weight":3,"stack":[0,0,1]}],"dropped":2}"#,
            r#"{"until_ms":2000,"functions":["main"],"samples":[{"at_ms":1005,"weight":1,"stack":[0]}],
                "lacks_names":true,"lacks_app_functions":true,"later":1}"#,
        ] {
            assert_eq!(report.add(batch.as_bytes()), Some(()));
        }
        assert_eq!(report.add(br#"{"samples":[{"at_ms":0,"weight":1,"stack":[0]}]}"#), None);
        let words = Vec::from_iter(report.summary().split_whitespace().map(String::from)).join(" ");
        assert_eq!(words, "SELF TOTAL FUNCTION 75.0% 75.0% slow 25.0% 100.0% main");
        assert_eq!((report.extent().as_str(), report.warnings().len()), ("4 samples from 2.0s", 3));
    }
}
