//! Re-encrypts the database after a key change.

use std::io;

use prost::Message;
use redb::{ReadableTable, ReadableTableMetadata};
use skep_wire::pb;

use super::db::{
    Batch, DbError, LOG, RECORDS, SNAPSHOT, encrypt_failed, failed, last_index, record,
};
use crate::crypt::RecordLocation;

impl Batch<'_> {
    /// Re-encrypts every record that is not under the current key.
    pub(super) fn reencrypt(&self) -> Result<(), DbError> {
        self.reencrypt_snapshot()?;
        let mut records = self.txn.open_table(RECORDS).map_err(failed)?;
        let names = records.iter().map_err(failed)?;
        let names = names.map(|row| row.map(|(name, _)| name.value().to_owned()).map_err(failed));
        for name in names.collect::<Result<Vec<_>, _>>()? {
            let known = record::ALL.into_iter().find(|known| *known == name);
            let name = known.ok_or_else(|| {
                encrypt_failed(io::Error::other(format!("unknown record `{name}`")))
            })?;
            let place = RecordLocation::Named(name);
            let ciphertext =
                records.get(name).map_err(failed)?.map(|ciphertext| ciphertext.value().to_vec());
            if let Some(renewed) = ciphertext
                .and_then(|ciphertext| self.reencrypt_record(place, &ciphertext).transpose())
            {
                records.insert(name, renewed?.as_slice()).map_err(failed)?;
            }
        }
        let mut log = self.txn.open_table(LOG).map_err(failed)?;
        let Some(last) = log.last().map_err(failed)?.map(|(index, _)| index.value()) else {
            return Ok(());
        };
        let mut at = log.first().map_err(failed)?.map_or(last, |(index, _)| index.value());
        // One entry at a time, because the log may be too large to hold in memory twice.
        while at <= last {
            let ciphertext =
                log.get(at).map_err(failed)?.map(|ciphertext| ciphertext.value().to_vec());
            if let Some(renewed) = ciphertext.and_then(|ciphertext| {
                self.reencrypt_record(RecordLocation::Entry(at), &ciphertext).transpose()
            }) {
                log.insert(at, renewed?.as_slice()).map_err(failed)?;
            }
            at += 1;
        }
        Ok(())
    }

    fn reencrypt_snapshot(&self) -> Result<(), DbError> {
        let records = self.txn.open_table(RECORDS).map_err(failed)?;
        let Some(meta) = records.get(record::SNAPSHOT).map_err(failed)? else { return Ok(()) };
        let place = RecordLocation::Named(record::SNAPSHOT);
        let plaintext = self.cipher.decrypt(place, meta.value()).map_err(DbError::Decrypt)?;
        let meta = pb::SnapshotMeta::decode(plaintext.as_slice());
        let meta = meta.map_err(|error| DbError::Content(place, error.to_string()))?;
        let mut chunks = self.txn.open_table(SNAPSHOT).map_err(failed)?;
        let parts = u32::try_from(chunks.len().map_err(failed)?).unwrap_or(u32::MAX);
        for part in 0..parts {
            let place = RecordLocation::Chunk { index: last_index(&meta), part, parts };
            let ciphertext =
                chunks.get(part).map_err(failed)?.map(|ciphertext| ciphertext.value().to_vec());
            if let Some(renewed) = ciphertext
                .and_then(|ciphertext| self.reencrypt_record(place, &ciphertext).transpose())
            {
                chunks.insert(part, renewed?.as_slice()).map_err(failed)?;
            }
        }
        Ok(())
    }

    /// The record encrypted with the current key, or `None` if it already is.
    fn reencrypt_record(
        &self,
        place: RecordLocation,
        ciphertext: &[u8],
    ) -> Result<Option<Vec<u8>>, DbError> {
        if self.cipher.is_current(place, ciphertext) {
            return Ok(None);
        }
        let plaintext = self.cipher.decrypt(place, ciphertext).map_err(DbError::Decrypt)?;
        let fill = |out: &mut Vec<u8>| out.extend_from_slice(&plaintext);
        self.cipher.encrypt(place, plaintext.len(), fill).map(Some).map_err(encrypt_failed)
    }
}
