//! The parts of the runtime that need no WebAssembly engine, and that stores and the clients of
//! databases also use: a task's share of memory and descriptors, and connections in memory.

mod descriptors;
mod memory;
mod pipe;
mod requests;
mod slots;

pub use descriptors::{FILE_SLOTS, FileShare, FileSlot};
pub use memory::{Charge, MemoryBudget, NodeMemory, Refusal, Scope};
pub use pipe::{Backlog, PIPE_BUFFER_MAX, Pipe, PipeReader, PipeWriter, STALL_TIME_MAX};
pub use requests::{RequestCounter, WAIT_MAX};
pub use slots::{Slot, SlotPool, SlotShare};
