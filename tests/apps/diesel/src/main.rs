//! Each route takes its database's address as the request's body.

use std::time::Duration;

use axum::Router;
use axum::routing::{get, post};
use diesel::connection::SimpleConnection;
use diesel::dsl::sql;
use diesel::prelude::*;
use diesel::r2d2::{ConnectionManager, Pool};
use diesel::sql_types::{Inet, Text};
use tokio::task::{JoinSet, spawn_blocking};

type Reply = Result<String, String>;

const POOL_SIZE: u32 = 3;

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

#[tokio::main]
async fn main() -> std::io::Result<()> {
    let app = Router::new()
        .route("/", get(async || "hello"))
        .route("/postgres", post(postgres))
        .route("/pool", post(pool))
        .route("/sqlite", post(sqlite));
    axum::serve(tokio::net::TcpListener::bind("0.0.0.0:3000").await?, app).await
}

/// Returns the version of TLS that the server sees, once some values have survived the round trip.
async fn postgres(url: String) -> Reply {
    let connection = &mut PgConnection::establish(&url).map_err(text)?;
    let large = "0123456789".repeat(1_000_000);
    let echo = diesel::select(large.as_str().into_sql::<Text>()).get_result::<String>(connection);
    assert!(echo.map_err(text)? == large);
    for address in ["10.0.0.0/8", "::1/128"] {
        let address: ipnet::IpNet = address.parse().map_err(text)?;
        let echo = diesel::select(address.into_sql::<Inet>()).get_result(connection);
        assert_eq!(echo, Ok(address));
    }
    let query = "coalesce(version, 'plain') FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
    diesel::select(sql::<Text>(query)).get_result(connection).map_err(text)
}

/// Uses a pool from more tasks than it has connections, after the server has ended those. Returns the error of a full pool.
async fn pool(url: String) -> Reply {
    let settings = Pool::builder().max_size(POOL_SIZE).connection_timeout(Duration::from_secs(5));
    let pool = settings.build(ConnectionManager::<PgConnection>::new(&url)).map_err(text)?;
    assert_eq!(pool.state().idle_connections, POOL_SIZE);
    let end = "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity \
               WHERE usename = current_user AND pid <> pg_backend_pid()";
    PgConnection::establish(&url).map_err(text)?.batch_execute(end).map_err(text)?;
    let mut tasks = JoinSet::new();
    for pool in std::iter::repeat_n(pool.clone(), 100) {
        tasks.spawn(async move {
            let mut connection = pool.get().map_err(text)?;
            let job = spawn_blocking(move || connection.batch_execute("SELECT 1"));
            job.await.map_err(text)?.map_err(text)
        });
    }
    tasks.join_all().await.into_iter().collect::<Result<(), _>>()?;
    let _all = (0..POOL_SIZE).map(|_| pool.get()).collect::<Result<Vec<_>, _>>().map_err(text)?;
    pool.get().map(|_| "one too many".to_owned()).map_err(text)
}

/// Adds a row, and returns their count.
async fn sqlite(path: String) -> Reply {
    let pool = Pool::new(ConnectionManager::<SqliteConnection>::new(path)).map_err(text)?;
    let insert = "CREATE TABLE IF NOT EXISTS rows (value); INSERT INTO rows VALUES (json('1'))";
    pool.get().map_err(text)?.batch_execute(insert).map_err(text)?;
    let count = diesel::select(sql::<Text>("'' || count(*) FROM rows"));
    count.get_result(&mut pool.get().map_err(text)?).map_err(text)
}
