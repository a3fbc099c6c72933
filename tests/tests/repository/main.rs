//! Rules for the repository itself: dependencies, file sizes and coverage of Swarm's behaviour.

mod behaviours;
mod cargo_config;
mod ci_cache;
mod cli_order;
mod client_only;
mod guides;
mod layers;
mod manual;
mod option_labels;
mod structure;
mod suites;
mod targets;
mod tidy;
mod typed_errors;
mod typed_state;
mod variables;
mod warnings;
