//! Bodies that the host holds whole, for the interfaces that do not stream.

use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use skep_runtime_base::{Charge, MemoryBudget, Refusal};
use wasmtime_wasi_http::{Error, WasiBody};

/// Bytes that count against a task's memory limit for as long as they exist.
pub(crate) struct Buffer {
    bytes: Vec<u8>,
    charge: Charge,
}

/// Why a message was not received whole.
#[derive(Debug)]
pub(crate) enum ReceiveError {
    Http(Error),
    Memory(Refusal),
}

impl Buffer {
    pub(crate) fn new(bytes: Vec<u8>, memory: &Arc<MemoryBudget>) -> Result<Self, Refusal> {
        Ok(Self { charge: memory.charge(bytes.capacity() as u64)?, bytes })
    }

    /// Reads a body to its end. A body that breaks off is an error, never a shorter body.
    pub(crate) async fn read(
        mut body: WasiBody,
        memory: &Arc<MemoryBudget>,
    ) -> Result<Self, ReceiveError> {
        let mut buffer = Self::new(Vec::new(), memory).map_err(ReceiveError::Memory)?;
        while let Some(frame) = body.frame().await {
            if let Some(data) = frame.map_err(ReceiveError::Http)?.data_ref() {
                buffer.push(data).map_err(ReceiveError::Memory)?;
            }
        }
        Ok(buffer)
    }

    pub(crate) fn push(&mut self, data: &[u8]) -> Result<(), Refusal> {
        let needed = self.bytes.len() + data.len();
        if needed > self.bytes.capacity() {
            // Doubling would charge for up to twice the body.
            let capacity = needed + self.bytes.len() / 4;
            self.charge.resize(capacity as u64)?;
            self.bytes.reserve_exact(capacity - self.bytes.len());
        }
        self.bytes.extend_from_slice(data);
        Ok(())
    }

    /// The bytes, and the charge to hold while they exist.
    pub(crate) fn into_parts(self) -> (Vec<u8>, Charge) {
        (self.bytes, self.charge)
    }

    /// The bytes, which keep their charge.
    pub(crate) fn into_bytes(self) -> Bytes {
        Bytes::from_owner(self)
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// A body with exactly these bytes.
pub(crate) fn whole_body(bytes: Bytes) -> WasiBody {
    Full::new(bytes).map_err(|never| match never {}).boxed_unsync()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_body_counts_against_the_memory_limit_until_its_last_use() {
        let memory = MemoryBudget::standalone(skep_api::Bytes(1000));
        let body = |size| whole_body(vec![7; size].into());
        let held = Buffer::read(body(600), &memory).await.unwrap().into_bytes().slice(1..);
        assert!(matches!(Buffer::read(body(600), &memory).await, Err(ReceiveError::Memory(_))));
        drop(held);
        assert_eq!(memory.used().0, 0);
    }
}
