//! A task's stores as a confined process sees them: each call goes to the daemon.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use skep_storage::{
    KeyPage, KeyValueStore, SqlConnection, SqlRows, SqlValue, StoreError, StoreResult, Stores,
};

use super::protocol::{Call, Executed, KeyValueCall};
use crate::host::backends::{BackendCall, Daemon};
use crate::os::channel::{Blob, Stream};

/// The stores of one task.
pub(crate) struct Proxy {
    daemon: Arc<dyn Daemon>,
    next_connection: AtomicU64,
}

struct KeyValue {
    daemon: Arc<dyn Daemon>,
    name: String,
}

struct Sql {
    daemon: Arc<dyn Daemon>,
    id: u64,
    /// The last row ID and number of changes.
    last: Mutex<(i64, u64)>,
    _open: Stream,
}

impl Proxy {
    pub(crate) fn new(daemon: Arc<dyn Daemon>) -> Self {
        Self { daemon, next_connection: AtomicU64::default() }
    }
}

async fn call<T: DeserializeOwned>(daemon: &dyn Daemon, call: Call) -> StoreResult<(T, Stream)> {
    let Some(stream) = daemon.call(BackendCall::Stores(call)) else {
        return Err(StoreError::Other("the request exceeds the limit of its size or items".into()));
    };
    let ended = || Err(StoreError::Other("the task has ended".into()));
    Ok((stream.receive().await.unwrap_or_else(ended)?, stream))
}

#[async_trait]
impl Stores for Proxy {
    async fn open_key_value(&self, name: &str) -> StoreResult<Arc<dyn KeyValueStore>> {
        let store = KeyValue { daemon: self.daemon.clone(), name: name.to_owned() };
        store.call::<()>(KeyValueCall::Open).await?;
        Ok(Arc::new(store))
    }

    async fn open_sql(&self, name: &str) -> StoreResult<Arc<dyn SqlConnection>> {
        let id = self.next_connection.fetch_add(1, Ordering::Relaxed);
        let ((), _open) = call(&*self.daemon, Call::OpenSql(id, name.to_owned())).await?;
        Ok(Arc::new(Sql { daemon: self.daemon.clone(), id, last: Mutex::default(), _open }))
    }
}

impl KeyValue {
    async fn call<T: DeserializeOwned>(&self, request: KeyValueCall) -> StoreResult<T> {
        Ok(call(&*self.daemon, Call::KeyValue(self.name.clone(), request)).await?.0)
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
        let (rows, row_id, changes) = call::<Executed>(&*self.daemon, request).await?.0;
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
