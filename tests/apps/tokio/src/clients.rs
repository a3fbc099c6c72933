//! Each route responds with 42 once its server has.

use axum::Router;
use axum::routing::post;
use rumqttc::{AsyncClient, Event, MqttOptions, Packet, QoS};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use crate::Reply;

pub fn add_routes(app: Router) -> Router {
    let server =
        tonic::transport::Server::builder().add_service(tonic_health::server::health_reporter().1);
    if std::env::var_os("GRPC").is_some() {
        tokio::spawn(server.serve(([0, 0, 0, 0], 50051).into()));
    }
    app.route("/sqlx-postgres", post(sqlx_postgres))
        .route("/sqlx-mysql", post(sqlx_mysql))
        .route("/deadpool", post(deadpool))
        .route("/mongodb", post(mongodb))
        .route("/redis", post(redis))
        .route("/mqtt", post(mqtt))
        .route("/grpc", post(grpc))
}

async fn sqlx_postgres(url: String) -> Reply {
    let pool = sqlx::PgPool::connect(&url).await?;
    Ok(sqlx::query_scalar("SELECT $1").bind("42").fetch_one(&pool).await?)
}

async fn sqlx_mysql(url: String) -> Reply {
    let pool = sqlx::MySqlPool::connect(&url).await?;
    Ok(sqlx::query_scalar("SELECT ?").bind("42").fetch_one(&pool).await?)
}

async fn deadpool(url: String) -> Reply {
    let settings = deadpool_postgres::Config { url: Some(url), ..Default::default() };
    let pool = settings.create_pool(None, deadpool_postgres::tokio_postgres::NoTls)?;
    Ok(pool.get().await?.query_one("SELECT '42'", &[]).await?.get(0))
}

async fn mongodb(url: String) -> Reply {
    use mongodb::bson::{Document, doc};
    let client = mongodb::Client::with_uri_str(url).await?;
    let all = client.database("app").collection::<Document>("all");
    let id = all.insert_one(doc! { "value": "42" }).await?.inserted_id;
    let found = all.find_one(doc! { "_id": id }).await?.unwrap_or_default();
    Ok(found.get_str("value")?.to_owned())
}

async fn redis(url: String) -> Reply {
    let mut connection = redis::Client::open(url)?.get_multiplexed_async_connection().await?;
    Ok(redis::cmd("ECHO").arg("42").query_async(&mut connection).await?)
}

async fn mqtt(url: String) -> Reply {
    let parts = Vec::from_iter(url.trim_start_matches("mqtt://").split([':', '@']));
    let mut options = MqttOptions::new("app", parts[2], parts[3].parse()?);
    options.set_credentials(parts[0], parts[1]);
    let (client, mut events) = AsyncClient::new(options, 8);
    client.subscribe("topic", QoS::AtLeastOnce).await?;
    client.publish("topic", QoS::AtLeastOnce, false, "42").await?;
    loop {
        if let Event::Incoming(Packet::Publish(message)) = events.poll().await? {
            return Ok(String::from_utf8(message.payload.to_vec())?);
        }
    }
}

async fn grpc(url: String) -> Reply {
    let channel = tonic::transport::Endpoint::new(url)?.connect().await?;
    let response = HealthClient::new(channel).check(HealthCheckRequest::default()).await?;
    Ok((41 + response.into_inner().status).to_string())
}
