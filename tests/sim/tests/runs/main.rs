//! Whole runs of the simulator.

#[cfg(feature = "planted-bugs")]
mod planted;
mod seeds;
