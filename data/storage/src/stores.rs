//! How a sandbox reaches its key-value stores and SQLite databases.
//!
//! The runtime decides nothing here. The [`Stores`] of a task's plan know which names exist, where
//! the data lives and which size limits apply. Every future can be dropped at any time.

use std::sync::Arc;

use async_trait::async_trait;

/// The result of a call to a store.
pub type StoreResult<T> = Result<T, StoreError>;

/// The stores that one task may open.
#[async_trait]
pub trait Stores: Send + Sync {
    /// Opens a key-value store. The empty name means `default`. Cheap enough for every request.
    async fn open_key_value(&self, name: &str) -> StoreResult<Arc<dyn KeyValueStore>>;

    /// Opens a connection to a store's SQLite database. The empty name means `default`.
    async fn open_sql(&self, name: &str) -> StoreResult<Arc<dyn SqlConnection>>;
}

/// An open key-value store. Each call is atomic.
#[async_trait]
pub trait KeyValueStore: Send + Sync {
    /// The value of a key.
    async fn get(&self, key: String) -> StoreResult<Option<Vec<u8>>>;

    /// Whether a key has a value.
    async fn exists(&self, key: String) -> StoreResult<bool>;

    /// One page of keys, starting at the cursor of the previous page.
    async fn list_keys(&self, cursor: Option<u64>) -> StoreResult<KeyPage>;

    /// Adds `delta` to a counter, which is stored as decimal text, and returns the sum. A missing
    /// key counts as zero.
    async fn increment(&self, key: String, delta: i64) -> StoreResult<i64>;

    /// Sets a key if its value is still `expected` (`None`: missing). Returns whether it was set.
    async fn compare_and_swap(
        &self,
        key: String,
        expected: Option<Vec<u8>>,
        value: Vec<u8>,
    ) -> StoreResult<bool>;

    /// The values of the keys, in the same order.
    async fn get_many(&self, keys: Vec<String>) -> StoreResult<Vec<Option<Vec<u8>>>>;

    /// Sets several keys.
    async fn set_many(&self, entries: Vec<(String, Vec<u8>)>) -> StoreResult<()>;

    /// Deletes several keys. A missing key is not an error.
    async fn delete_many(&self, keys: Vec<String>) -> StoreResult<()>;

    /// Sets one key.
    async fn set(&self, key: String, value: Vec<u8>) -> StoreResult<()> {
        self.set_many(vec![(key, value)]).await
    }

    /// Deletes one key. A missing key is not an error.
    async fn delete(&self, key: String) -> StoreResult<()> {
        self.delete_many(vec![key]).await
    }
}

/// A page of keys.
#[derive(Debug, Clone, PartialEq, Eq, Default, serde::Serialize, serde::Deserialize)]
pub struct KeyPage {
    /// The keys, in no particular order. A page can be empty without being the last.
    pub keys: Vec<String>,
    /// Where the next page starts; `None` after the last page.
    pub cursor: Option<u64>,
}

/// A connection to a SQLite database. A transaction can span calls; dropping the connection rolls
/// it back.
#[async_trait]
pub trait SqlConnection: Send + Sync {
    /// Runs a statement with positional parameters and returns all of its rows.
    async fn execute(&self, statement: String, parameters: Vec<SqlValue>) -> StoreResult<SqlRows>;

    /// The row id of this connection's last successful `INSERT`, or 0.
    fn last_insert_rowid(&self) -> i64;

    /// The number of rows that this connection's last `INSERT`, `UPDATE` or `DELETE` changed.
    fn changes(&self) -> u64;
}

/// A SQLite value.
#[derive(Debug, Clone, PartialEq, serde::Serialize, serde::Deserialize)]
pub enum SqlValue {
    /// `NULL`.
    Null,
    /// An integer.
    Integer(i64),
    /// A floating-point number.
    Real(f64),
    /// Text.
    Text(String),
    /// Bytes.
    Blob(Vec<u8>),
}

/// The result of a statement.
#[derive(Debug, Clone, PartialEq, Default, serde::Serialize, serde::Deserialize)]
pub struct SqlRows {
    /// The column names.
    pub columns: Vec<String>,
    /// The rows, each with one value per column.
    pub rows: Vec<Vec<SqlValue>>,
}

/// Why a call to a store failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize)]
pub enum StoreError {
    /// The task's service declares no store with that name.
    #[error("no such store")]
    NoSuchStore,
    /// The store's home node refused the task.
    #[error("access denied")]
    AccessDenied,
    /// The store has reached its size limit.
    #[error("{0}")]
    Full(String),
    /// Any other failure, such as invalid SQL or an unreachable home node.
    #[error("{0}")]
    Other(String),
    /// The store is changing its home. The call did not run, and can be repeated.
    #[error("the store is moving to another node; the call had no effect")]
    Moving,
}
