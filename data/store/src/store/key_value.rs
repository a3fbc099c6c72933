//! The key-value data of a store on its home node.
//!
//! Reads never wait for a write. Writes that arrive during a commit share the next one.

use std::sync::Arc;

use parking_lot::Mutex;
use rusqlite::{Connection, OptionalExtension};
use skep_storage::StoreResult;
use tokio::sync::{Semaphore, oneshot};

use super::read_cache::ReadCache;
use crate::call::{
    MESSAGE_BYTES_MAX, PAGE_KEYS_MAX, Request, Response, blob, check_size, failed, number,
};
use crate::sqlite::connections::StoreConnection;
use crate::sqlite::database::{Database, blocking, sqlite};

/// A key keeps its `id` when it is overwritten, so ids serve as cursors.
pub(crate) const SCHEMA: &str = "CREATE TABLE skep_key_value \
    (id INTEGER PRIMARY KEY, key TEXT NOT NULL UNIQUE, value BLOB NOT NULL) STRICT";
/// Read connections of one store. A read takes microseconds, so few overlap.
const READERS_MAX: usize = 4;

type Write = (Request, oneshot::Sender<StoreResult<Response>>);

pub(crate) struct KeyValue {
    database: Arc<Database>,
    cache: Mutex<ReadCache>,
    idle_readers: Mutex<Vec<Arc<StoreConnection>>>,
    reading: Arc<Semaphore>,
    /// Used only under the database's write lock.
    pub(crate) writer: Arc<StoreConnection>,
    /// At most one per call in flight.
    queued: Mutex<Vec<Write>>,
}

impl KeyValue {
    /// Blocks.
    pub(crate) fn open(database: Arc<Database>) -> StoreResult<Arc<Self>> {
        let writer = database.connect()?;
        writer.with(|_| Ok(()))?;
        Ok(Arc::new(Self {
            writer,
            database,
            cache: Mutex::default(),
            idle_readers: Mutex::default(),
            reading: Arc::new(Semaphore::new(READERS_MAX)),
            queued: Mutex::default(),
        }))
    }

    /// Reads one key on the calling thread, if a connection is idle. For guests' threads only: a
    /// switch of threads costs more than the read.
    pub(crate) fn try_get(&self, key: &str) -> Option<StoreResult<Option<Vec<u8>>>> {
        let miss = match self.cache.lock().get(key) {
            Ok(value) => return Some(Ok(value)),
            Err(miss) => miss,
        };
        let reader = self.idle_readers.lock().pop()?;
        // If the store has just been closed, the caller makes an ordinary call.
        let value = reader.with(|reader| Ok(get(reader, key))).ok()?;
        self.release(reader);
        Some(value.inspect(|value| self.cache.lock().insert(&miss, key, value.as_deref())))
    }

    pub(crate) async fn call(self: &Arc<Self>, request: Request) -> StoreResult<Response> {
        let this = self.clone();
        if matches!(request, Request::Get(_) | Request::Exists(_) | Request::List(_)) {
            let permit = self.reading.clone().acquire_owned().await;
            return blocking(move || (this.read(&request), permit).0).await;
        }
        let (sender, mut response) = oneshot::channel();
        {
            let mut queued = self.queued.lock();
            queued.retain(|(_, caller)| !caller.is_closed());
            queued.push((request, sender));
        }
        let writing = tokio::select! {
            biased;
            response = &mut response => return response.map_err(failed)?,
            writing = self.database.writing().lock_owned() => writing,
        };
        blocking(move || {
            let _writing = writing;
            let writes = std::mem::take(&mut *this.queued.lock());
            this.cache.lock().begin_commit();
            this.commit(writes);
            this.cache.lock().end_commit();
            Ok(())
        })
        .await?;
        response.await.map_err(failed)?
    }

    fn read(&self, request: &Request) -> StoreResult<Response> {
        let idle = self.idle_readers.lock().pop();
        let reader = idle.map_or_else(|| self.database.connect(), Ok)?;
        let response = reader.with(|reader| {
            Ok(reader.transaction().map_err(sqlite).and_then(|view| apply(&view, request)))
        })?;
        self.release(reader);
        response
    }

    fn release(&self, reader: Arc<StoreConnection>) {
        let mut idle = self.idle_readers.lock();
        if idle.len() < READERS_MAX {
            idle.push(reader);
        }
    }

    /// Commits the writes together, or one by one if any of them fails.
    fn commit(&self, mut writes: Vec<Write>) {
        // A caller may be gone by the time of its response.
        match self.writer.with(|writer| self.transact(writer, &writes)) {
            Ok(responses) => {
                let sends = writes.into_iter().zip(responses);
                sends.for_each(|((_, caller), response)| drop(caller.send(Ok(response))));
            }
            Err(error) if writes.len() == 1 => drop(writes.remove(0).1.send(Err(error))),
            Err(_) => writes.into_iter().for_each(|write| self.commit(vec![write])),
        }
    }

    fn transact(&self, writer: &mut Connection, writes: &[Write]) -> StoreResult<Vec<Response>> {
        self.database.limit_growth(writer)?;
        let transaction = writer.transaction().map_err(sqlite)?;
        let responses = writes.iter().map(|(request, _)| apply(&transaction, request));
        let responses = responses.collect::<StoreResult<_>>()?;
        transaction.commit().map_err(sqlite)?;
        Ok(responses)
    }
}

fn apply(db: &Connection, request: &Request) -> StoreResult<Response> {
    match request {
        Request::Get(request) => {
            let (mut response, mut bytes) = (Response::default(), 0);
            for key in &request.keys {
                let value = get(db, key)?;
                bytes += value.as_ref().map_or(0, Vec::len);
                check_size("result", bytes, MESSAGE_BYTES_MAX)?;
                response.values.push(blob(value));
            }
            Ok(response)
        }
        Request::Exists(key) => {
            let query = db.prepare_cached("SELECT 1 FROM skep_key_value WHERE key = ?");
            query.and_then(|mut query| query.exists([key])).map(number).map_err(sqlite)
        }
        Request::List(cursor) => list(db, *cursor).map_err(sqlite),
        Request::Put(request) => {
            request.entries.iter().try_for_each(|it| put(db, &it.key, it.value.as_deref()))?;
            Ok(Response::default())
        }
        Request::Increment(request) => {
            let parse = |value: Vec<u8>| str::from_utf8(&value).ok()?.parse::<i64>().ok();
            let old = get(db, &request.key)?.map_or(Some(0), parse);
            let old = old.ok_or_else(|| failed("the value is not an integer in decimal text"))?;
            let sum = old.checked_add(request.delta);
            let sum = sum.ok_or_else(|| failed("the increment would overflow 64 bits"))?;
            put(db, &request.key, Some(sum.to_string().as_bytes()))?;
            Ok(number(sum))
        }
        Request::Swap(request) => {
            let matches = get(db, &request.key)? == request.expected;
            if matches {
                put(db, &request.key, Some(&request.value))?;
            }
            Ok(number(matches))
        }
        Request::Sql(_) => Err(failed("SQL is not a key-value request")),
    }
}

fn get(db: &Connection, key: &str) -> StoreResult<Option<Vec<u8>>> {
    let query = db.prepare_cached("SELECT value FROM skep_key_value WHERE key = ?");
    query.and_then(|mut query| query.query_row([key], |row| row.get(0))).optional().map_err(sqlite)
}

/// Sets a key, or deletes it.
pub(crate) fn put(db: &Connection, key: &str, value: Option<&[u8]>) -> StoreResult<()> {
    const SET: &str = "INSERT INTO skep_key_value (key, value) VALUES (?1, ?2) \
                       ON CONFLICT (key) DO UPDATE SET value = ?2";
    const DELETE: &str = "DELETE FROM skep_key_value WHERE key = ?";
    let changed = match value {
        Some(value) => db.prepare_cached(SET).and_then(|mut set| set.execute((key, value))),
        None => db.prepare_cached(DELETE).and_then(|mut delete| delete.execute([key])),
    };
    changed.map(drop).map_err(sqlite)
}

fn list(db: &Connection, cursor: u64) -> rusqlite::Result<Response> {
    let mut query =
        db.prepare_cached("SELECT id, key FROM skep_key_value WHERE id >= ? ORDER BY id")?;
    let (mut rows, mut page) = (query.query([cursor])?, Response::default());
    while let Some(row) = rows.next()? {
        if page.names.len() == PAGE_KEYS_MAX {
            page.number = row.get(0)?;
            break;
        }
        page.names.push(row.get(1)?);
    }
    Ok(page)
}
