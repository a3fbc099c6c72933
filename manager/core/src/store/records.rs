//! Records: typed values stored beside Swarm's objects.
//!
//! In entries, snapshots and backups a record has the form of a config named `KIND/KEY`, which is
//! not a valid name for a user's config. The store keeps records in a table of their own, so config
//! lookups, lists and events never see them. The id is a hash of the name.

use std::sync::Arc;

use sha2::{Digest, Sha256};
use skep_api::{Config, ConfigSpec, Id, Meta, Record, SwarmSettings};

use super::table::Table;
use super::{Tables, View};
use crate::change::{Change, Key, Object};

/// The feature level from which a swarm stores records and its nodes read extensions.
pub const RECORDS_LEVEL: u32 = 4;

impl View {
    /// The record of this kind under `key`.
    pub fn record<T: Record>(&self, key: &str) -> Option<T> {
        serde_json::from_slice(&self.tables().records.get(id::<T>(key))?.spec.data).ok()
    }

    /// The version and times of the record of this kind under `key`.
    pub fn record_meta<T: Record>(&self, key: &str) -> Option<&Meta> {
        self.tables().records.get(id::<T>(key)).map(|stored| &stored.meta)
    }

    /// All records of this kind with their keys, in no particular order.
    pub fn records<T: Record>(&self) -> impl Iterator<Item = (&str, T)> {
        self.encoded_records::<T>().filter_map(|(key, stored)| {
            Some((key, serde_json::from_slice(&stored.spec.data).ok()?))
        })
    }

    /// Like [`Self::records`], without decoding them.
    pub(crate) fn encoded_records<T: Record>(&self) -> impl Iterator<Item = (&str, &Config)> {
        self.tables().records.iter().filter_map(|stored| {
            Some((stored.spec.name.strip_prefix(T::KIND)?.strip_prefix('/')?, &**stored))
        })
    }

    /// The change that stores `value` under `key`, owned by `stack` (empty: by the swarm). It fails
    /// to apply if the record was written after this view was taken.
    pub fn put_record<T: Record>(&self, key: &str, stack: &str, value: &T) -> Change {
        let id = id::<T>(key);
        let data = Arc::new(serde_json::to_vec(value).expect("all map keys are strings"));
        let spec = ConfigSpec { name: name::<T>(key), labels: Default::default(), data };
        let object = |meta| {
            Object::Config(Config { id, meta: Meta { stack: stack.to_owned(), ..meta }, spec })
        };
        match self.tables().records.get(id) {
            Some(stored) => Change::Update(object(stored.meta.clone())),
            None => Change::Create(object(Meta::default())),
        }
    }

    /// The change that removes the record under `key`, if there is one.
    pub fn remove_record<T: Record>(&self, key: &str) -> Option<Change> {
        self.tables().records.get(id::<T>(key)).map(|stored| Change::Remove(Key::Config(stored.id)))
    }

    /// Skep's own settings of the swarm.
    pub fn settings(&self) -> SwarmSettings {
        self.record(SwarmSettings::KEY).unwrap_or_default()
    }
}

impl Tables {
    /// The table that `config` belongs in.
    pub(super) fn config_table(&mut self, config: &Config) -> &mut Table<Config> {
        if is_record(config) { &mut self.records } else { &mut self.configs }
    }
}

/// Whether `config` is the stored form of a record.
pub(crate) fn is_record(config: &Config) -> bool {
    config.spec.name.contains('/')
}

/// The id of the swarm's settings, which every stack may read.
pub(super) fn settings_id() -> Id<Config> {
    id::<SwarmSettings>(SwarmSettings::KEY)
}

fn name<T: Record>(key: &str) -> String {
    format!("{}/{key}", T::KIND)
}

fn id<T: Record>(key: &str) -> Id<Config> {
    let hash = Sha256::digest(name::<T>(key));
    Id::from_u128(hash.iter().take(16).fold(0, |id, byte| id << 8 | u128::from(*byte)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Store;
    use crate::testing::cluster;

    #[test]
    fn records_are_stored_apart_from_configs_and_belong_to_their_stack() {
        let mut swarm = cluster("node n1");
        let mut strict = SwarmSettings::default();
        strict.strict_imports = true;
        for value in [SwarmSettings::default(), strict.clone()] {
            let view = swarm.view();
            let changes = [("a", "shop"), ("A", "blog"), (SwarmSettings::KEY, "")]
                .map(|(key, stack)| view.put_record(key, stack, &value));
            assert_eq!(changes[0].level(), RECORDS_LEVEL);
            swarm.apply(changes.into());
        }
        let view = Store::restore(swarm.view().snapshot()).unwrap().view();
        assert_eq!((view.records::<SwarmSettings>().count(), view.configs().count()), (3, 0));
        let shop = view.of_stack("shop");
        assert_eq!(shop.settings(), strict);
        assert_eq!([shop.record("a"), shop.record("A")], [Some(strict), None]);

        swarm.apply(Vec::from_iter(view.remove_record::<SwarmSettings>("a")));
        assert_eq!(swarm.view().record::<SwarmSettings>("a"), None);
    }
}
