//! Sealing everything anew, when the key is another.

use std::io;

use prost::Message;
use redb::{ReadableTable, ReadableTableMetadata};
use skep_wire::pb;

use super::db::{Batch, DbError, LOG, RECORDS, SNAPSHOT, failed, failed_seal, last_index, record};
use crate::crypt::Place;

impl Batch<'_> {
    /// Seals with the current key what another one sealed.
    pub(super) fn seal_anew(&self) -> Result<(), DbError> {
        self.snapshot_anew()?;
        let mut records = self.txn.open_table(RECORDS).map_err(failed)?;
        let names = records.iter().map_err(failed)?;
        let names = names.map(|row| row.map(|(name, _)| name.value().to_owned()).map_err(failed));
        for name in names.collect::<Result<Vec<_>, _>>()? {
            let known = record::ALL.into_iter().find(|known| *known == name);
            let name = known
                .ok_or_else(|| failed_seal(io::Error::other(format!("unknown record `{name}`"))))?;
            let place = Place::Named(name);
            let sealed = records.get(name).map_err(failed)?.map(|sealed| sealed.value().to_vec());
            if let Some(anew) = sealed.and_then(|sealed| self.anew(place, &sealed).transpose()) {
                records.insert(name, anew?.as_slice()).map_err(failed)?;
            }
        }
        let mut log = self.txn.open_table(LOG).map_err(failed)?;
        let Some(last) = log.last().map_err(failed)?.map(|(index, _)| index.value()) else {
            return Ok(());
        };
        let mut at = log.first().map_err(failed)?.map_or(last, |(index, _)| index.value());
        // One by one: a log may be larger than should be in memory twice.
        while at <= last {
            let sealed = log.get(at).map_err(failed)?.map(|sealed| sealed.value().to_vec());
            if let Some(anew) =
                sealed.and_then(|sealed| self.anew(Place::Entry(at), &sealed).transpose())
            {
                log.insert(at, anew?.as_slice()).map_err(failed)?;
            }
            at += 1;
        }
        Ok(())
    }

    fn snapshot_anew(&self) -> Result<(), DbError> {
        let records = self.txn.open_table(RECORDS).map_err(failed)?;
        let Some(meta) = records.get(record::SNAPSHOT).map_err(failed)? else { return Ok(()) };
        let place = Place::Named(record::SNAPSHOT);
        let clear = self.sealer.open(place, meta.value()).map_err(DbError::Sealed)?;
        let meta = pb::SnapshotMeta::decode(clear.as_slice());
        let meta = meta.map_err(|error| DbError::Content(place, error.to_string()))?;
        let mut chunks = self.txn.open_table(SNAPSHOT).map_err(failed)?;
        let parts = u32::try_from(chunks.len().map_err(failed)?).unwrap_or(u32::MAX);
        for part in 0..parts {
            let place = Place::Chunk { index: last_index(&meta), part, parts };
            let sealed = chunks.get(part).map_err(failed)?.map(|sealed| sealed.value().to_vec());
            if let Some(anew) = sealed.and_then(|sealed| self.anew(place, &sealed).transpose()) {
                chunks.insert(part, anew?.as_slice()).map_err(failed)?;
            }
        }
        Ok(())
    }

    /// The record under the current key; none if it is already.
    fn anew(&self, place: Place, sealed: &[u8]) -> Result<Option<Vec<u8>>, DbError> {
        if self.sealer.is_current(place, sealed) {
            return Ok(None);
        }
        let clear = self.sealer.open(place, sealed).map_err(DbError::Sealed)?;
        let fill = |out: &mut Vec<u8>| out.extend_from_slice(&clear);
        self.sealer.seal(place, clear.len(), fill).map(Some).map_err(failed_seal)
    }
}
