//! The update and rollback flags: one set under two prefixes.

use clap::Args;

/// The flags given for one prefix. Omitted ones keep their stored value or stay unset.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rollout<'a> {
    /// The flags' prefix, `update` or `rollback`.
    pub(crate) word: &'static str,
    pub(crate) parallelism: Option<u64>,
    pub(crate) delay: Option<&'a str>,
    pub(crate) monitor: Option<&'a str>,
    pub(crate) failure_action: Option<&'a str>,
    pub(crate) max_failure_ratio: Option<&'a str>,
    pub(crate) order: Option<&'a str>,
}

impl Rollout<'_> {
    /// Whether none of the flags was given.
    pub(crate) fn is_empty(&self) -> bool {
        let texts =
            [self.delay, self.monitor, self.failure_action, self.max_failure_ratio, self.order];
        self.parallelism.is_none() && texts.iter().all(Option::is_none)
    }
}

macro_rules! rollout {
    ($name:ident, $word:literal, $actions:literal) => {
        #[derive(Debug, Clone, Default, PartialEq, Args)]
        pub(crate) struct $name {
            #[arg(long = concat!($word, "-parallelism"), id = concat!($word, "-parallelism"),
                value_name = "N",
                help = concat!("Tasks per ", $word, " batch, 0 for all (default 1)"))]
            parallelism: Option<u64>,
            #[arg(long = concat!($word, "-delay"), id = concat!($word, "-delay"),
                value_name = "DURATION",
                help = concat!("Delay between ", $word, " batches (default 0s)"))]
            delay: Option<String>,
            #[arg(long = concat!($word, "-monitor"), id = concat!($word, "-monitor"),
                value_name = "DURATION",
                help = concat!("Time to monitor each task for failure after its ", $word,
                    "; 0s disables (default 5s)"))]
            monitor: Option<String>,
            #[arg(long = concat!($word, "-failure-action"), id = concat!($word, "-failure-action"),
                value_name = "ACTION",
                help = concat!("Action when the ", $word, " fails: ", $actions,
                    " (default pause)"))]
            failure_action: Option<String>,
            #[arg(long = concat!($word, "-max-failure-ratio"),
                id = concat!($word, "-max-failure-ratio"), value_name = "RATIO",
                help = concat!("Fraction of tasks allowed to fail during the ", $word,
                    " (default 0)"))]
            max_failure_ratio: Option<String>,
            #[arg(long = concat!($word, "-order"), id = concat!($word, "-order"),
                value_name = "ORDER",
                help = concat!("start-first or stop-first (default stop-first; start-first for",
                    " wasi:http services without a writable volume)"))]
            order: Option<String>,
        }

        impl $name {
            /// The values, for either prefix.
            pub(crate) fn values(&self) -> Rollout<'_> {
                Rollout {
                    word: $word,
                    parallelism: self.parallelism,
                    delay: self.delay.as_deref(),
                    monitor: self.monitor.as_deref(),
                    failure_action: self.failure_action.as_deref(),
                    max_failure_ratio: self.max_failure_ratio.as_deref(),
                    order: self.order.as_deref(),
                }
            }
        }
    };
}

rollout!(UpdateFlags, "update", "pause, continue or rollback");
rollout!(RollbackFlags, "rollback", "pause or continue");
