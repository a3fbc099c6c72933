//! Each route tries one thing that ordinary servers do. A client's route takes its server's address
//! as the request's body.

#[cfg(feature = "clients")]
mod clients;

use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use axum::routing::{any, get};
use tokio::signal::unix::{SignalKind, signal};

type Reply = Result<String, Failure>;

struct Failure(String);

impl<E: std::error::Error> From<E> for Failure {
    fn from(error: E) -> Self {
        Self(format!("{error:?}"))
    }
}

impl axum::response::IntoResponse for Failure {
    fn into_response(self) -> axum::response::Response {
        (StatusCode::INTERNAL_SERVER_ERROR, self.0).into_response()
    }
}

#[tokio::main]
async fn main() -> std::io::Result<()> {
    let app = Router::new()
        .route("/", get(async || "hello"))
        .route("/blocking", get(blocking))
        .route("/page", get(page))
        .route("/peek", get(peek))
        .route("/temporary", get(temporary))
        .route("/slow", get(slow))
        .route("/panic", get(async || -> String { panic!("as requested") }));
    #[cfg(feature = "postgres")]
    let app = app.route("/postgres", any(postgres));
    #[cfg(feature = "log")]
    let app = app.route("/log", any(log));
    #[cfg(feature = "sqlite")]
    let app = app.route("/rows", get(rows).post(insert));
    #[cfg(feature = "tls")]
    let app = app.route("/fetch", any(fetch)).route("/roots", get(roots));
    #[cfg(feature = "tls")]
    let app = app.route("/native-tls", any(fetch_natively));
    #[cfg(feature = "clients")]
    let app = clients::add_routes(app);

    #[cfg(feature = "inherited")]
    assert!(listenfd::ListenFd::from_env().take_tcp_listener(0)?.is_none());
    let address = std::env::var("ADDRESS").unwrap_or("0.0.0.0:3000".into());
    let listener = tokio::net::TcpListener::bind(address).await?;
    let server = axum::serve(listener, app.route("/echo", any(async |body: String| body)));
    let awaited = std::env::var("SIGNAL").unwrap_or_default();
    if awaited.is_empty() {
        return server.await;
    }
    let stop = async move {
        match awaited.as_str() {
            "TERM" => drop(signal(SignalKind::terminate()).unwrap().recv().await),
            _ => tokio::signal::ctrl_c().await.unwrap(),
        }
        println!("got {awaited}");
    };
    server.with_graceful_shutdown(stop).await?;
    println!("stopped");
    Ok(())
}

async fn blocking() -> Reply {
    static LOCK: tokio::sync::Mutex<u8> = tokio::sync::Mutex::const_new(1);
    let job = tokio::task::spawn_blocking(|| *LOCK.blocking_lock()).await?;
    let in_place = tokio::task::block_in_place(|| 2);
    tokio::fs::write("/tmp/file", "3").await?;
    let file = tokio::fs::read_to_string("/tmp/file").await?;
    let address = tokio::net::lookup_host("localhost:4").await?.next().unwrap();
    Ok(format!("{job} {in_place} {file} {}", address.port()))
}

async fn page() -> Reply {
    Ok(tokio::fs::read_to_string("page.txt").await?)
}

async fn peek() -> Reply {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};
    let listener = TcpListener::bind("0.0.0.0:0").await?;
    let mut client = TcpStream::connect(listener.local_addr()?).await?;
    let (mut server, _) = listener.accept().await?;
    let (mut first, mut second, mut all) = ([0; 4], [0; 3], String::new());
    tokio::try_join!(server.peek(&mut first), client.write_all(b"pi"))?;
    client.write_all(b"ng").await?;
    while server.peek(&mut second).await? < 3 {}
    client.shutdown().await?;
    server.read_to_string(&mut all).await?;
    server.write_all(b"x").await?;
    client.peek(&mut [0]).await?;
    let refusal = client.into_std().unwrap_err().kind();
    let [first, second] = [&first[..2], &second].map(String::from_utf8_lossy);
    Ok(format!("{first} {second} {all} {refusal}"))
}

async fn temporary() -> Reply {
    let file = tempfile::NamedTempFile::new()?;
    Ok(file.path().parent().unwrap().display().to_string())
}

async fn slow() -> &'static str {
    println!("began");
    tokio::time::sleep(Duration::from_secs(2)).await;
    "finished"
}

#[cfg(feature = "postgres")]
async fn postgres(body: String) -> Reply {
    static CLIENT: tokio::sync::OnceCell<tokio_postgres::Client> =
        tokio::sync::OnceCell::const_new();
    let connect = async || {
        let url = std::env::var("DATABASE_URL").unwrap_or(body);
        let (client, connection) = tokio_postgres::connect(&url, tokio_postgres::NoTls).await?;
        tokio::spawn(connection);
        Ok::<_, Failure>(client)
    };
    let row = CLIENT.get_or_try_init(connect).await?.query_one("SELECT 6 * 7", &[]).await?;
    Ok(row.get::<_, i32>(0).to_string())
}

#[cfg(feature = "log")]
async fn log(line: String) -> Reply {
    use tracing_subscriber::layer::SubscriberExt;
    let directory = home::home_dir().expect("HOME is set");
    let file = tracing_appender::rolling::never(&directory, "log");
    let (writer, guard) = tracing_appender::non_blocking(file);
    let name = hostname::get()?.display().to_string();
    let layer = tracing_bunyan_formatter::BunyanFormattingLayer::new(name, writer);
    let storage = tracing_subscriber::registry().with(tracing_bunyan_formatter::JsonStorageLayer);
    tracing::subscriber::with_default(storage.with(layer), || tracing::info!("{line}"));
    drop(guard);
    Ok(std::fs::read_to_string(directory.join("log"))?)
}

#[cfg(feature = "sqlite")]
fn open() -> rusqlite::Result<rusqlite::Connection> {
    let path = std::env::var("DATABASE").unwrap_or_else(|_| "/data/app.db".to_owned());
    let database = rusqlite::Connection::open(path)?;
    database.pragma_update(None, "journal_mode", "WAL")?;
    database.execute_batch("CREATE TABLE IF NOT EXISTS rows (name TEXT, padding BLOB)")?;
    Ok(database)
}

/// The row exceeds the cache, so the file changes before the commit. `panic` is never committed.
#[cfg(feature = "sqlite")]
async fn insert(name: String) -> Reply {
    let mut database = open()?;
    database.pragma_update(None, "cache_size", 1)?;
    let transaction = database.transaction()?;
    transaction.execute("INSERT INTO rows VALUES (?, zeroblob(100000))", [&name])?;
    assert!(name != "panic", "within a transaction");
    transaction.commit()?;
    Ok(name)
}

#[cfg(feature = "sqlite")]
async fn rows() -> Reply {
    let query = "SELECT (SELECT * FROM pragma_integrity_check) || ' ' || \
                 coalesce(group_concat(name, ' '), '') FROM rows";
    Ok(open()?.query_row(query, [], |row| row.get(0))?)
}

#[cfg(feature = "tls")]
async fn fetch(url: String) -> Reply {
    Ok(reqwest::Client::builder().build()?.get(url).send().await?.text().await?)
}

#[cfg(feature = "tls")]
async fn fetch_natively(address: String) -> Reply {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio_native_tls::{TlsConnector, native_tls};
    let connector = TlsConnector::from(native_tls::TlsConnector::new()?);
    let stream = tokio::net::TcpStream::connect(&address).await?;
    let mut stream = connector.connect(address.split(':').next().unwrap(), stream).await?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await?;
    let mut page = String::new();
    stream.read_to_string(&mut page).await?;
    Ok(page)
}

#[cfg(feature = "tls")]
async fn roots() -> String {
    rustls_native_certs::load_native_certs().certs.len().to_string()
}
