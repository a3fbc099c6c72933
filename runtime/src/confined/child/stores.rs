//! A task's stores, through the daemon.

use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;

use super::client::Client;
use crate::confined::protocol::{Blob, Call, Executed, ITEMS_MAX, KeyValueCall, ToDaemon};
use crate::os::channel::{FRAME_BYTES_MAX, Stream};
use crate::{
    KeyPage, KeyValueStore, SqlConnection, SqlRows, SqlValue, StoreError, StoreResult, Stores,
};

struct KeyValue {
    client: Client,
    name: String,
}

struct Sql {
    client: Client,
    id: u64,
    /// The last row ID and number of changes.
    last: Mutex<(i64, u64)>,
    _open: Stream,
}

/// Refuses a call that the daemon would take for a protocol violation.
async fn call<T: DeserializeOwned>(client: Client, call: Call) -> StoreResult<(T, Stream)> {
    let (items, call) = (call.items(), ToDaemon::Task(client.run, call));
    let size = postcard::serialize_with_flavor(&call, postcard::ser_flavors::Size::default());
    if items > ITEMS_MAX || !size.is_ok_and(|size: usize| size <= FRAME_BYTES_MAX) {
        return Err(StoreError::Other("the request exceeds the limit of its size or items".into()));
    }
    let stream = client.child.channel.open(&call);
    drop(call);
    let ended = || Err(StoreError::Other("the task has ended".into()));
    Ok((stream.receive().await.unwrap_or_else(ended)?, stream))
}

#[async_trait]
impl Stores for Client {
    async fn open_key_value(&self, name: &str) -> StoreResult<Arc<dyn KeyValueStore>> {
        let store = KeyValue { client: *self, name: name.to_owned() };
        store.call::<()>(KeyValueCall::Open).await?;
        Ok(Arc::new(store))
    }

    async fn open_sql(&self, name: &str) -> StoreResult<Arc<dyn SqlConnection>> {
        let id = self.next_id();
        let ((), _open) = call(*self, Call::OpenSql(id, name.to_owned())).await?;
        Ok(Arc::new(Sql { client: *self, id, last: Mutex::default(), _open }))
    }
}

impl KeyValue {
    async fn call<T: DeserializeOwned>(&self, request: KeyValueCall) -> StoreResult<T> {
        Ok(call(self.client, Call::KeyValue(self.name.clone(), request)).await?.0)
    }
}

#[async_trait]
impl KeyValueStore for KeyValue {
    async fn get(&self, key: String) -> StoreResult<Option<Vec<u8>>> {
        Ok(self.get_many(vec![key]).await?.pop().flatten())
    }

    async fn exists(&self, key: String) -> StoreResult<bool> {
        self.call(KeyValueCall::Exists(key)).await
    }

    async fn list_keys(&self, cursor: Option<u64>) -> StoreResult<KeyPage> {
        self.call(KeyValueCall::List(cursor)).await
    }

    async fn increment(&self, key: String, delta: i64) -> StoreResult<i64> {
        self.call(KeyValueCall::Increment(key, delta)).await
    }

    async fn compare_and_swap(
        &self,
        key: String,
        expected: Option<Vec<u8>>,
        value: Vec<u8>,
    ) -> StoreResult<bool> {
        self.call(KeyValueCall::Swap(key, expected.map(Blob), Blob(value))).await
    }

    async fn get_many(&self, keys: Vec<String>) -> StoreResult<Vec<Option<Vec<u8>>>> {
        self.call(KeyValueCall::Get(keys)).await
    }

    async fn set_many(&self, entries: Vec<(String, Vec<u8>)>) -> StoreResult<()> {
        let entries = entries.into_iter().map(|(key, value)| (key, Blob(value))).collect();
        self.call(KeyValueCall::Set(entries)).await
    }

    async fn delete_many(&self, keys: Vec<String>) -> StoreResult<()> {
        self.call(KeyValueCall::Delete(keys)).await
    }
}

#[async_trait]
impl SqlConnection for Sql {
    async fn execute(&self, statement: String, parameters: Vec<SqlValue>) -> StoreResult<SqlRows> {
        let request = Call::ExecuteSql(self.id, statement, parameters);
        let (rows, row_id, changes) = call::<Executed>(self.client, request).await?.0;
        *self.last.lock() = (row_id, changes);
        Ok(rows)
    }

    fn last_insert_rowid(&self) -> i64 {
        self.last.lock().0
    }

    fn changes(&self) -> u64 {
        self.last.lock().1
    }
}
