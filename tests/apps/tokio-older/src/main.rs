//! A client's route takes its server's address as the request's body.

use std::collections::BTreeMap;

use axum::routing::{get, post};
use axum::{Router, Server};

type Reply = Result<String, String>;

fn text(error: impl std::fmt::Debug) -> String {
    format!("{error:?}")
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let app = Router::new()
        .route("/", get(async || "hello"))
        .route("/blocking", get(blocking))
        .route("/fetch", post(fetch))
        .route("/mongodb", post(mongodb))
        .route("/postgres", post(postgres))
        .route("/redis", post(redis))
        .route("/token", post(async |subject| token(subject).map_err(text)));
    #[cfg(feature = "sqlite")]
    let app = app.route("/sqlite", post(async |url| sqlite(url).await.map_err(text)));
    Server::bind(&([0, 0, 0, 0], 3000).into()).serve(app.into_make_service()).await.unwrap();
}

async fn blocking() -> Reply {
    static LOCK: tokio::sync::Mutex<u8> = tokio::sync::Mutex::const_new(42);
    tokio::task::spawn_blocking(|| LOCK.blocking_lock().to_string()).await.map_err(text)
}

async fn fetch(url: String) -> Reply {
    reqwest::get(url).await.map_err(text)?.text().await.map_err(text)
}

async fn mongodb(url: String) -> Reply {
    use mongodb::bson::{Document, doc};
    let client = mongodb::Client::with_uri_str(url).await.map_err(text)?;
    let all = client.database("app").collection::<Document>("all");
    let id = all.insert_one(doc! { "value": "42" }, None).await.map_err(text)?.inserted_id;
    let found = all.find_one(doc! { "_id": id }, None).await.map_err(text)?.ok_or("missing")?;
    found.get_str("value").map(str::to_owned).map_err(text)
}

async fn postgres(url: String) -> Reply {
    let pool = sqlx::PgPool::connect(&url).await.map_err(text)?;
    sqlx::query_scalar("SELECT $1").bind("42").fetch_one(&pool).await.map_err(text)
}

async fn redis(url: String) -> Reply {
    let mut connection =
        redis::Client::open(url).and_then(|it| it.get_connection()).map_err(text)?;
    redis::cmd("ECHO").arg("42").query(&mut connection).map_err(text)
}

/// Signs a token, and returns the subject that its verification yields.
fn token(subject: String) -> jsonwebtoken::errors::Result<String> {
    use jsonwebtoken::{DecodingKey, EncodingKey, Header, Validation};
    let claims = BTreeMap::from([("sub".to_owned(), subject)]);
    let token = jsonwebtoken::encode(&Header::default(), &claims, &EncodingKey::from_secret(b"a"))?;
    let mut validation = Validation::default();
    validation.set_required_spec_claims(&["sub"]);
    let verify = |key| {
        let key = DecodingKey::from_secret(key);
        jsonwebtoken::decode::<BTreeMap<String, String>>(&token, &key, &validation)
    };
    assert!(verify(b"b").is_err());
    Ok(verify(b"a")?.claims["sub"].clone())
}

/// Counts the rows of writers that overlap. Each transaction stays open while other tasks run.
#[cfg(feature = "sqlite")]
async fn sqlite(url: String) -> Result<String, sqlx::Error> {
    const INSERT: &str = "INSERT INTO rows VALUES (1) RETURNING value";
    let pool = sqlx::SqlitePool::connect(&url).await?;
    sqlx::query("CREATE TABLE rows (value NOT NULL)").execute(&pool).await?;
    assert!(sqlx::query("INSERT INTO rows VALUES (NULL)").execute(&pool).await.is_err());
    let mut writers = tokio::task::JoinSet::new();
    for pool in std::iter::repeat_n(pool.clone(), 100) {
        writers.spawn(async move {
            let mut transaction = pool.begin().await?;
            sqlx::query(INSERT).fetch_one(&mut *transaction).await?;
            tokio::task::yield_now().await;
            transaction.commit().await?;
            sqlx::query("SELECT * FROM rows").fetch_all(&pool).await?;
            sqlx::query(INSERT).fetch_one(&pool).await?;
            // sqlx does not know of this transaction.
            let mut connection = pool.acquire().await?;
            for sql in ["BEGIN IMMEDIATE", INSERT, "COMMIT"] {
                sqlx::query(sql).execute(&mut *connection).await?;
            }
            drop(connection);
            // It is never committed.
            sqlx::query(INSERT).execute(&mut *pool.begin().await?).await
        });
    }
    writers.join_all().await.into_iter().try_for_each(|it| it.map(drop))?;
    sqlx::query_scalar("SELECT '' || count(*) FROM rows").fetch_one(&pool).await
}
