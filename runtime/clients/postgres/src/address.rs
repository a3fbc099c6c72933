//! The address of a PostgreSQL server, or of several to try in turn.

use std::error::Error as _;

use skep_outbound::{Endpoint, Error, check_address_length, check_after_login};
use tokio_postgres::Config;
use tokio_postgres::config::{Host, SslMode};
use zeroize::Zeroizing;

use super::options::Options;

const PORT: u16 = 5432;
/// The hosts of one address. Each can take the whole time limit for connecting.
const HOSTS_MAX: usize = 16;

pub(super) struct Address {
    pub(super) config: Config,
    pub(super) options: Options,
    pub(super) user: String,
    /// Never empty.
    pub(super) servers: Vec<Server>,
}

pub(super) struct Server {
    /// Where to connect: the `hostaddr`, or else the `host`.
    pub(super) endpoint: Endpoint,
    /// The name that its certificate must have.
    pub(super) name: String,
}

impl Address {
    /// Parses a URL, or `key=value` pairs.
    pub(super) fn parse(text: &str) -> Result<Self, Error> {
        check_address_length(text)?;
        let url = after_scheme(text);
        let is_url = url.is_some();
        // A secret often ends with a line break. The other clients' URL parser ignores those too.
        let mut text =
            Zeroizing::new(url.map_or_else(|| text.to_owned(), |it| ["postgres://", it].concat()));
        text.retain(|c| !(is_url && matches!(c, '\r' | '\n')));
        // The parser ends the login at the first `@`, even at one in the option `password`.
        let rest = match text.split_once('@') {
            Some((login, rest)) if is_url && !login.contains("password=") => rest,
            _ => text.as_str(),
        };
        if is_url {
            check_after_login(rest)?;
        }
        let names_options = (is_url || rest.contains("host=")) && !rest.contains("password");
        let mut options = Options::default();
        let text =
            if is_url { options.take_from_url(&text) } else { options.take_from_pairs(&text) };
        let text = text.map_err(|rule| invalid(&rule))?;
        let mut config: Config =
            text.parse().map_err(|error| invalid(&rule(&error, names_options)))?;
        if options.requires_tls {
            config.ssl_mode(SslMode::Require);
        }
        let user = config.get_user().ok_or_else(|| invalid("it names no `user`"))?.to_owned();
        Ok(Self { servers: servers(&config)?, user, config, options })
    }
}

/// The rest of a URL, whose scheme can have JDBC's prefix or name a driver, as for SQLAlchemy.
fn after_scheme(text: &str) -> Option<&str> {
    let (scheme, rest) = text.trim_start().trim_start_matches("jdbc:").split_once("://")?;
    matches!(scheme.split('+').next(), Some("postgres" | "postgresql")).then_some(rest)
}

fn servers(config: &Config) -> Result<Vec<Server>, Error> {
    let hosts = config.get_hosts();
    let ips = config.get_hostaddrs();
    let ports = config.get_ports();
    let count = hosts.len().max(ips.len());
    if !(1..=HOSTS_MAX).contains(&count) {
        return Err(invalid(&format!("it must name 1 to {HOSTS_MAX} hosts, got {count}")));
    }
    let fits = |len| len == 0 || len == count;
    if !fits(hosts.len()) || !fits(ips.len()) || !(fits(ports.len()) || ports.len() == 1) {
        return Err(invalid("`host`, `hostaddr` and `port` must have as many entries"));
    }
    let server = |index: usize| {
        let ip = ips.get(index).map(ToString::to_string);
        let name = match (hosts.get(index), &ip) {
            (Some(Host::Tcp(name)), _) | (None, Some(name)) => name,
            _ => return Err(invalid("a task has no Unix sockets; name a host")),
        };
        let port = ports.get(index).or(ports.first()).copied().unwrap_or(PORT);
        let endpoint = Endpoint::new("postgres", ip.as_ref().unwrap_or(name), port)?;
        Ok(Server { endpoint, name: name.clone() })
    };
    (0..count).map(server).collect()
}

/// The parser's reason, unless it can quote a part of a password that lacks quotes or escapes.
/// `names_options` says that the address has no password among its options.
fn rule(error: &tokio_postgres::Error, names_options: bool) -> String {
    let reason = error.source().map(ToString::to_string).unwrap_or_default();
    if reason.starts_with("invalid value for option") || reason.starts_with("unknown option `ssl") {
        return reason;
    }
    let option = reason.strip_prefix("unknown option `").and_then(|rest| rest.strip_suffix('`'));
    if let Some(name) = option
        && names_options
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    {
        return format!("the option `{name:.60}` is not supported");
    }
    "expected `postgres://USER:PASSWORD@HOST:PORT/DATABASE` or `host=HOST user=USER ...`, with \
     known options"
        .to_owned()
}

fn invalid(rule: &str) -> Error {
    Error::Address(format!("invalid PostgreSQL address: {rule}"))
}
