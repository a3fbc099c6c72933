//! The memory that the host holds for one request, message or result.

use std::sync::Arc;

use skep_runtime_base::{Charge, MemoryBudget};

use super::Error;

/// The size of a buffered result or of one message, whatever the task's memory limit. As in Spin.
pub const RESULT_BYTES_MAX: usize = 128 << 20;

/// Bytes that count against a task's memory limit until this is dropped.
pub struct Allowance {
    memory: Arc<MemoryBudget>,
    charge: Option<Charge>,
    used: usize,
    max: usize,
}

impl Allowance {
    /// An empty allowance that can grow to `max` bytes.
    pub fn new(memory: &Arc<MemoryBudget>, max: usize) -> Self {
        Self { memory: memory.clone(), charge: None, used: 0, max }
    }

    /// Charges the parameters of a call. Concurrent calls can each hold a copy of the same guest
    /// memory.
    pub fn for_request(memory: &Arc<MemoryBudget>, bytes: usize) -> Result<Self, Error> {
        let mut allowance = Self::new(memory, usize::MAX);
        allowance.add(bytes).map(|()| allowance)
    }

    /// Charges more bytes. A refusal changes nothing.
    pub fn add(&mut self, bytes: usize) -> Result<(), Error> {
        let total = self.used.saturating_add(bytes);
        if total > self.max {
            let max = self.max;
            return Err(Error::TooLarge(format!("query result exceeds limit of {max} bytes")));
        }
        let charged = match &mut self.charge {
            Some(charge) => charge.resize(total as u64),
            None => self.memory.charge(total as u64).map(|charge| self.charge = Some(charge)),
        };
        charged.map_err(|_| {
            let limit = self.memory.limit();
            Error::TooLarge(format!("{total} more bytes exceed the task's memory limit of {limit}"))
        })?;
        self.used = total;
        Ok(())
    }

    /// The bytes that are charged.
    pub fn used(&self) -> usize {
        self.used
    }
}
