//! The address of a MySQL server.

use std::time::Duration;

use percent_encoding::percent_decode_str;
use skep_outbound::sql::{CONNECTIONS_MAX, pool_size};
use skep_outbound::tls::Trust;
use skep_outbound::{Endpoint, Error, OPEN_TIME_MAX, check_address_length, check_after_login};
use url::Url;
use zeroize::Zeroizing;

const PORT: u16 = 3306;
/// Options that tune other clients, and have no counterpart here. They change no result.
const TUNING_OPTIONS: &[&str] = &[
    "abs_conn_ttl",
    "abs_conn_ttl_jitter",
    "allowpublickeyretrieval",
    "autoreconnect",
    "compression",
    "conn_ttl",
    "inactive_connection_ttl",
    "interpolateparams",
    "max_allowed_packet",
    "parsetime",
    "pool_max",
    "pool_min",
    "pool_timeout",
    "prefer_socket",
    "reconnect",
    "reset_connection",
    "statement_cache_size",
    "stmt_cache_size",
    "tcp_keepalive",
    "tcp_nodelay",
    "ttl_check_interval",
    "wait_timeout",
];

pub(super) struct Address {
    pub(super) endpoint: Endpoint,
    pub(super) user: Vec<u8>,
    pub(super) password: Zeroizing<Vec<u8>>,
    pub(super) database: Option<Vec<u8>>,
    pub(super) uses_tls: bool,
    pub(super) trust: Trust,
    pub(super) pool_size: usize,
    pub(super) open_time_max: Duration,
    /// Whether the server may ask for the password as it is.
    pub(super) allows_cleartext: bool,
    /// Whether `ROW_COUNT()` counts the rows that an update found, changed or not.
    pub(super) counts_found_rows: bool,
}

impl Address {
    /// Parses `mysql://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE][?OPTIONS]`.
    pub(super) fn parse(text: &str) -> Result<Self, Error> {
        check_address_length(text)?;
        let malformed = || invalid("expected `mysql://USER:PASSWORD@HOST:PORT/DATABASE`");
        // The scheme can have JDBC's prefix, or name a driver as for SQLAlchemy and Rails.
        let url = Url::parse(text.trim_start_matches("jdbc:")).ok().filter(|url| {
            matches!(url.scheme().split('+').next(), Some("mysql" | "mysql2" | "mariadb"))
        });
        let url = url.ok_or_else(malformed)?;
        check_after_login(&url[url::Position::BeforePath..])?;
        let decode = |text: &str| percent_decode_str(text).collect::<Vec<u8>>();
        let host = url.host_str().ok_or_else(malformed)?;
        let database = url.path().trim_matches('/');
        let mut address = Self {
            endpoint: Endpoint::new("mysql", host, url.port().unwrap_or(PORT))?,
            user: decode(url.username()),
            password: Zeroizing::new(decode(url.password().unwrap_or_default())),
            database: (!database.is_empty()).then(|| decode(database)),
            uses_tls: false,
            trust: Trust::default(),
            pool_size: CONNECTIONS_MAX,
            open_time_max: OPEN_TIME_MAX,
            allows_cleartext: false,
            counts_found_rows: false,
        };
        for (name, value) in url.query_pairs() {
            address.set_option(&name.to_ascii_lowercase(), &value).map_err(|rule| {
                // An unknown name can be the rest of a password that lacks escapes.
                match url.query_pairs().any(|(name, _)| name.eq_ignore_ascii_case("password")) {
                    true => invalid(
                        "an option is not supported; put the login before the host to see which",
                    ),
                    false => invalid(&rule),
                }
            })?;
        }
        Ok(address)
    }

    fn set_option(&mut self, name: &str, value: &str) -> Result<(), String> {
        let word = Zeroizing::new(value.to_ascii_lowercase());
        let word = word.as_str();
        let flag = || match word {
            "true" | "1" => Ok(true),
            "false" | "0" => Ok(false),
            _ => Err(format!("`{name}` must be `true` or `false`")),
        };
        // Clients spell the same option as `ssl-mode`, `ssl_mode` and `sslMode`.
        match name.replace(['-', '_'], "").as_str() {
            "user" => self.user = value.into(),
            "password" => self.password = Zeroizing::new(value.into()),
            "sslmode" => {
                self.uses_tls |= !matches!(word, "disabled" | "disable");
                self.trust.allows_any_name = matches!(word, "verify_ca" | "verify-ca");
            }
            "sslaccept" if word == "strict" => self.uses_tls = true,
            "sslaccept" => return Err(Trust::always_verified(name)),
            "ssl" | "tls" if word == "skip-verify" || word.replace(' ', "").contains(":false") => {
                return Err(Trust::always_verified(name));
            }
            // Node's clients take `{"rejectUnauthorized":true}`.
            "ssl" if word.starts_with('{') => self.uses_tls = true,
            "ssl" | "tls" | "usessl" | "requiressl" => self.uses_tls |= flag()?,
            // Only Prisma's spelling names an authority.
            "sslcert" if name != "sslcert" => {
                return Err(format!("`{name}` names a client certificate, which is not supported"));
            }
            "sslca" | "sslcert" | "sslrootcert" => {
                self.uses_tls = true;
                self.trust.name_file(value);
            }
            "sslverifycert" | "sslverifyidentity" | "verifyservercertificate" if flag()? => {
                self.uses_tls = true;
            }
            "enablecleartextplugin" => self.allows_cleartext = flag()?,
            "clientfoundrows" => self.counts_found_rows = flag()?,
            "verifyca" | "verifyidentity" | "secureauth" | "useunicode" if flag()? => {}
            "verifyca" | "verifyidentity" | "secureauth" => {
                return Err(format!("`{name}` cannot be turned off"));
            }
            "charset" | "encoding" | "characterencoding"
                if matches!(word, "utf8mb4" | "utf8" | "utf-8") => {}
            "connectionlimit" => self.pool_size = pool_size(name, value)?,
            _ if name == "connect_timeout" => match value.parse::<u16>() {
                Ok(0) => {}
                Ok(seconds) => self.open_time_max = Duration::from_secs(seconds.into()),
                Err(_) => return Err(format!("`{name}` must be a number of seconds")),
            },
            _ if TUNING_OPTIONS.contains(&name) => {}
            _ => return Err(format!("the option `{name:.60}` is not supported")),
        }
        Ok(())
    }
}

fn invalid(rule: &str) -> Error {
    Error::Address(format!("invalid MySQL address: {rule}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_addresses_of_providers_keep_their_meaning() {
        for (text, uses_tls) in [
            ("mysql://app:pw@db/shop?sslaccept=strict&connection_limit=5", true),
            (r#"mysql://app:pw@db/shop?ssl={"rejectUnauthorized":true}"#, true),
            ("mysql+pymysql://app:pw@db/shop?ssl_ca=/etc/ssl/cert.pem&ssl_verify_cert=True", true),
            ("jdbc:mariadb://db/shop?user=app&password=pw&useSSL=true&requireSSL=false", true),
            ("mysql2://app:pw@db/shop?reconnect=true&charset=utf8mb4", false),
        ] {
            let address = Address::parse(text).expect(text);
            assert_eq!((address.uses_tls, address.trust.needs_roots), (uses_tls, false), "{text}");
            assert_eq!([&address.user[..], &address.password[..]].concat(), b"apppw", "{text}");
        }
    }

    #[test]
    fn addresses_are_parsed_and_errors_show_no_password() {
        let address = Address::parse("mysql://app:p%40ss@DB/shop?sslMode=VERIFY_CA&pool_max=9");
        let address = address.unwrap();
        assert_eq!(address.endpoint.to_string(), "mysql://db:3306");
        assert_eq!(address.password.as_slice(), b"p@ss");
        assert_eq!((address.database, address.uses_tls), (Some(b"shop".to_vec()), true));
        assert!(!Address::parse("mysql://db?ssl-mode=DISABLED").unwrap().uses_tls);
        for bad in [
            "db",
            "postgres://app:hunter2@db",
            "mysql://app:1?hunter2@db",
            "mysql://app:s3@hunter2/ret@db",
            "mysql://app:hunter2@db?socket=/run/mysql",
            "mysql://app:hunter2@db?ssl_cert=client.pem",
            "mysql://app:hunter2@db?verify_ca=false",
            r#"mysql://app:hunter2@db?ssl={"rejectUnauthorized": false}"#,
            "mysql://db?user=app&password=a&hunter2",
        ] {
            let error = Address::parse(bad).err().expect(bad);
            assert!(!error.to_string().contains("hunter2"), "{error}");
        }
    }
}
