//! Addresses, and responses that no real server sends. The process tests use a real one.

use proptest::prelude::*;
use skep_api::Bytes;
use skep_outbound::sql::Database;
use skep_outbound::testing::scripted;
use skep_outbound::{Allowance, RESULT_BYTES_MAX};
use skep_runtime_base::MemoryBudget;
use tokio_postgres::types::Type;

use super::address::Address;
use super::connection::Connection;
use super::decode;
use super::types::Value;

fn decoded(oid: u32, raw: &[u8]) -> Result<Value, String> {
    let mut result = Allowance::new(&MemoryBudget::standalone(Bytes::mib(1)), RESULT_BYTES_MAX);
    decode::value(oid, raw, &mut result).map_err(|error| error.to_string())
}

fn numeric(words: &[i16]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_be_bytes()).collect()
}

#[test]
fn an_address_names_every_server_that_it_can_reach() {
    for (text, expected) in [
        ("postgres://app@DB/shop?sslmode=verify-full", "postgres://db:5432"),
        ("postgresql://app@a:1,[::1]:2", "postgres://a:1 postgres://[::1]:2"),
        ("host=a,b port=7 user=app", "postgres://a:7 postgres://b:7"),
        ("host=allowed hostaddr=192.0.2.1 user=app", "postgres://192.0.2.1:5432"),
    ] {
        let servers = Address::parse(text).expect(text).servers;
        let endpoints: Vec<_> = servers.iter().map(|server| server.endpoint.to_string()).collect();
        assert_eq!(endpoints.join(" "), expected);
    }
}

#[test]
fn the_addresses_of_providers_keep_their_meaning() {
    use tokio_postgres::config::SslMode::{Disable, Prefer, Require};
    for (text, mode, password) in [
        ("postgresql://a.b:pw@db/shop?sslmode=verify-full&sslrootcert=system", Require, "pw"),
        ("postgres://a:pw@db/shop?sslrootcert=system", Require, "pw"),
        ("postgres://a:p?ssl=1@db/shop?pgbouncer=true&supa=base-pooler.x", Prefer, "p?ssl=1"),
        ("postgresql+asyncpg://a:pw@db/shop?ssl=false&schema=public", Disable, "pw"),
        ("postgres://a:pw@db/shop?sslmode=require&ssl=false", Require, "pw"),
        ("postgres://a:pw@db/shop?ssl=false&sslmode=require", Require, "pw"),
        ("postgres://a:pw@db/shop?ssl", Require, "pw"),
        ("jdbc:postgresql://db/shop?user=a&ssl=true&password=pw", Require, "pw"),
        ("host=db sslmode = 'verify-ca' user=a password=pw dbname=shop", Require, "pw"),
        (r"host=db user=a password='\' ssl=1' gssencmode=disable dbname=shop", Prefer, "' ssl=1"),
    ] {
        let config = Address::parse(text).expect(text).config;
        let parsed = (config.get_ssl_mode(), config.get_password(), config.get_dbname());
        assert_eq!(parsed, (mode, Some(password.as_bytes()), Some("shop")), "{text}");
    }
    let text = "postgres://a@db?schema=A%22b&connection_limit=3&sslrootcert=ca.pem";
    let options = Address::parse(text).unwrap().options;
    assert_eq!(options.search_path.as_deref(), Some(r#""A""b""#));
    assert_eq!((options.pool_size, options.trust.needs_roots), (Some(3), true));
    let options = Address::parse("postgres://a@db?sslmode=verify-ca&ssl=true").unwrap().options;
    assert!(options.trust.allows_any_name);
}

#[test]
fn the_line_break_that_ends_a_secret_is_not_part_of_an_address() {
    for text in [
        "postgres://app:pw@db/shop\n",
        "postgresql://app:pw\n@db/shop?sslmode=disable\r\n",
        "host=db user=app password=pw\ndbname=shop\n",
    ] {
        let config = Address::parse(text).expect(text).config;
        assert_eq!(config.get_password(), Some(&b"pw"[..]), "{text:?}");
        assert_eq!(config.get_dbname(), Some("shop"), "{text:?}");
    }
}

#[test]
fn an_invalid_address_is_explained_without_its_password() {
    for (text, expected) in [
        ("user=app password=hunter2", "1 to 16 hosts"),
        ("host=db password=hunter2", "no `user`"),
        ("host=/run/postgresql user=app", "no Unix sockets"),
        ("host=a,b,c port=1,2 user=app", "as many entries"),
        ("host=db user=app password=a hunter2=b", "known options"),
        ("host=db user=app sslmode=allow", "`sslmode`"),
        ("postgres://app:a@hunter2@db", "percent-encode"),
        ("postgres://app:s3@hunter2/ret@db/shop", "percent-encode"),
        ("postgres://app:s3@c?hunter2=ret@db/shop", "percent-encode"),
        ("postgres://db/shop?user=app&password=s3@hunter2", "percent-encode"),
        ("postgres://app:hunter2@db/shop?passfile=a", "option `passfile` is not supported"),
        ("host=db user=app passfile=a", "option `passfile` is not supported"),
        ("postgres://app@db/shop?password=a&hunter2=b", "known options"),
        ("postgres://app:hunter2@db?sslmode=no-verify", "`connections`"),
        ("odbc:postgresql://app:hunter2@db?host=a", "known options"),
    ] {
        let error = Address::parse(text).err().expect(text).to_string();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn a_numeric_keeps_its_digits_and_its_scale() {
    for (words, text) in [
        (&[0, 0, 0, 0][..], "0"),
        (&[0, 0, 0, 2], "0.00"),
        (&[1, 2, 0x4000, 0, 12], "-1200000000"),
        (&[3, 1, 0, 3, 1, 23, 4500], "10023.450"),
        (&[1, -2, 0, 8, 7], "0.00000007"),
    ] {
        assert_eq!(decoded(Type::NUMERIC.oid(), &numeric(words)), Ok(Value::Decimal(text.into())));
    }
}

#[test]
fn the_end_of_the_day_is_not_its_start() {
    let time = |micros: i64| decoded(Type::TIME.oid(), &micros.to_be_bytes());
    assert_eq!(time(decode::MICROS_PER_DAY - 1), Ok(Value::Time((23, 59, 59, 999_999_000))));
    assert!(time(decode::MICROS_PER_DAY).unwrap_err().contains("24:00"));
}

#[test]
fn a_small_array_cannot_expand_beyond_the_memory_limit() {
    let header = |len: i32| [1, 0, 0, len, 1].map(i32::to_be_bytes).concat();
    assert!(decoded(Type::TEXT_ARRAY.oid(), &header(i32::MAX)).is_err());
    let huge = [&10_i32.to_be_bytes()[..], &numeric(&[1, i16::MAX, 0, 0, 1])].concat();
    let error = decoded(Type::NUMERIC_ARRAY.oid(), &[header(100), huge.repeat(100)].concat());
    assert!(error.unwrap_err().contains("memory limit"));
}

#[tokio::test]
async fn a_response_that_is_not_of_postgresql_is_an_error() {
    for script in [&b""[..], b"HTTP/1.1 400 Bad Request\r\n", b"Z\0\0\0\0", b"D\x7f\xff\xff\xffab"]
    {
        let mut connection = Connection::new(scripted(script));
        assert!(connection.execute("SELECT 1".into(), Vec::new()).await.is_err(), "{script:?}");
    }
}

proptest! {
    #[test]
    fn no_value_causes_a_panic(
        oid in prop::sample::select(vec![1007, 1009, 1082, 1083, 1114, 1186, 1231, 1700, 3802, 3906]),
        raw in prop::collection::vec(prop::sample::select(vec![0_u8, 0, 0, 1, 8, 127, 255]), 0..40),
    ) {
        let _ = decoded(oid, &raw);
    }
}
