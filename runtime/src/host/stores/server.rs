//! Serves a confined process's calls from the task's own stores, in the daemon.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use skep_storage::{SqlConnection, SqlValue, StoreError, StoreResult, Stores};

use super::protocol::{Call, Executed, KeyValueCall};
use crate::os::channel::Stream;

/// The stores of one start of a task.
pub(crate) struct Server {
    stores: Option<Arc<dyn Stores>>,
    /// The open connections, by the IDs that the proxy chose.
    sql: Mutex<BTreeMap<u64, Arc<dyn SqlConnection>>>,
}

impl Server {
    pub(crate) fn new(stores: Option<Arc<dyn Stores>>) -> Self {
        Self { stores, sql: Mutex::default() }
    }

    /// Responds on `stream`. A connection stays open until the future is dropped.
    pub(crate) async fn serve(&self, call: Call, stream: &Stream) {
        let served = match call {
            Call::KeyValue(name, call) => self.key_value(&name, call, stream).await,
            Call::OpenSql(id, name) => self.open_sql(id, &name, stream).await,
            Call::ExecuteSql(id, text, values) => {
                return stream.send(&self.execute(id, text, values).await);
            }
        };
        if served.is_err() {
            stream.send(&served);
        }
    }

    async fn open_sql(&self, id: u64, name: &str, stream: &Stream) -> StoreResult<()> {
        let _open = OpenSql::new(self, id, self.stores()?.open_sql(name).await?);
        stream.send(&StoreResult::Ok(()));
        std::future::pending().await
    }

    fn stores(&self) -> StoreResult<&dyn Stores> {
        self.stores.as_deref().ok_or(StoreError::NoSuchStore)
    }

    async fn key_value(&self, name: &str, call: KeyValueCall, stream: &Stream) -> StoreResult<()> {
        let store = self.stores()?.open_key_value(name).await?;
        match call {
            KeyValueCall::Open => stream.send(&StoreResult::Ok(())),
            KeyValueCall::Exists(key) => stream.send(&store.exists(key).await),
            KeyValueCall::List(cursor) => stream.send(&store.list_keys(cursor).await),
            KeyValueCall::Increment(key, delta) => stream.send(&store.increment(key, delta).await),
            KeyValueCall::Swap(key, old, new) => {
                stream.send(&store.compare_and_swap(key, old.map(|old| old.0), new.0).await);
            }
            KeyValueCall::Get(keys) => stream.send(&store.get_many(keys).await),
            KeyValueCall::Set(entries) => {
                let entries = entries.into_iter().map(|(key, value)| (key, value.0)).collect();
                stream.send(&store.set_many(entries).await);
            }
            KeyValueCall::Delete(keys) => stream.send(&store.delete_many(keys).await),
        }
        Ok(())
    }

    async fn execute(&self, id: u64, text: String, values: Vec<SqlValue>) -> StoreResult<Executed> {
        let connection = self.sql.lock().get(&id).cloned().ok_or(StoreError::NoSuchStore)?;
        let rows = connection.execute(text, values).await?;
        Ok((rows, connection.last_insert_rowid(), connection.changes()))
    }
}

/// Lists a connection in [`Server::sql`] until it is dropped.
struct OpenSql<'a>(&'a Server, u64);

impl<'a> OpenSql<'a> {
    fn new(server: &'a Server, id: u64, connection: Arc<dyn SqlConnection>) -> Self {
        server.sql.lock().insert(id, connection);
        Self(server, id)
    }
}

impl Drop for OpenSql<'_> {
    fn drop(&mut self) {
        self.0.sql.lock().remove(&self.1);
    }
}
