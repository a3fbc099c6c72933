//! Records in the metadata of a request, a response or an error.

use skep_api::{Error, Records, Result};
use tonic::metadata::{BinaryMetadataValue, MetadataMap};

const KEY: &str = "skep-records-bin";
/// Peers refuse headers beyond 16 KiB in total. Larger data needs a message of its own.
pub(crate) const RECORDS_BYTES_MAX: usize = 2048;

/// Sends `records` with the message that `metadata` belongs to.
pub fn attach_records(metadata: &mut MetadataMap, records: &Records) -> Result<()> {
    let json = records.encode();
    if json.len() > RECORDS_BYTES_MAX {
        let size = json.len();
        return Err(Error::internal(format!(
            "the records of a call have {size} bytes; the limit is {RECORDS_BYTES_MAX}"
        )));
    }
    if !records.is_empty() {
        metadata.insert_bin(KEY, BinaryMetadataValue::from_bytes(&json));
    }
    Ok(())
}

/// Adds one record to those in `metadata`.
pub fn add_record(metadata: &mut MetadataMap, record: &impl skep_api::Record) -> Result<()> {
    let mut records = records_of(metadata)?;
    records.put(record);
    attach_records(metadata, &records)
}

/// The records that were [attached](attach_records).
pub fn records_of(metadata: &MetadataMap) -> Result<Records> {
    let Some(value) = metadata.get_bin(KEY) else { return Ok(Records::default()) };
    Records::decode(&value.to_bytes().map_err(|_| Error::invalid("the records are not base64"))?)
}
