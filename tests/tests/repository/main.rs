//! Rules for the repository itself: dependencies, file sizes and coverage of Swarm's behaviour.

mod behaviours;
mod client_only;
mod layers;
mod structure;
mod tidy;
mod typed_errors;
mod typed_state;
