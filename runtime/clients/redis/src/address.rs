//! The address of a Redis server.

use percent_encoding::percent_decode_str;
use skep_outbound::{Endpoint, Error, PoolKey, check_address_length, check_after_login};
use url::Url;
use zeroize::Zeroizing;

const PORT: u16 = 6379;
/// The default for TLS, in Azure's form only.
const AZURE_TLS_PORT: u16 = 6380;
/// Options of that form that choose other servers or channels, and so cannot be ignored.
const UNSUPPORTED_OPTIONS: [&str; 3] = ["channelPrefix", "serviceName", "tunnel"];

/// A server, and how to log in. Only its `endpoint` may be shown.
#[derive(Clone)]
pub struct Address {
    pub endpoint: Endpoint,
    pub user: Option<String>,
    pub password: Option<Zeroizing<Vec<u8>>>,
    pub database: u32,
    pub uses_resp3: bool,
}

impl Address {
    /// The scheme of a server with TLS.
    pub const TLS: &'static str = "rediss";

    /// Parses `redis[s]://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]`, or Azure's `HOST:PORT,password=...`.
    pub fn parse(text: &str) -> Result<Self, Error> {
        check_address_length(text)?;
        let invalid = || {
            Error::Address(
                "a Redis address must be `redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]`, or \
                 start with `rediss://` for TLS"
                    .to_owned(),
            )
        };
        if let Some((server, options)) = text.trim().split_once(',')
            && !server.contains('/')
        {
            let mut address = Self::parse(&format!("redis://{server}"))?;
            for option in options.split(',').map(str::trim).filter(|it| !it.is_empty()) {
                let (name, value) = option.split_once('=').ok_or_else(invalid)?;
                let mut unsupported = UNSUPPORTED_OPTIONS.iter();
                if let Some(name) = unsupported.find(|it| it.eq_ignore_ascii_case(name.trim())) {
                    let rule = format!("the option `{name}` of a Redis address is not supported");
                    return Err(Error::Address(rule));
                }
                address.set_option(name, value.trim()).ok_or_else(invalid)?;
            }
            let has_port = server.contains(':') && !server.ends_with(']');
            if address.endpoint.scheme == Self::TLS && !has_port {
                address.endpoint.port = AZURE_TLS_PORT;
            }
            return Ok(address);
        }
        // A fragment asks for `#insecure`, or is the rest of a password that lacks escapes.
        let url = Url::parse(text).ok().filter(|url| url.fragment().is_none());
        let url = url.ok_or_else(invalid)?;
        check_after_login(&url[url::Position::BeforePath..])?;
        let scheme = match url.scheme() {
            "redis" | "valkey" => "redis",
            "rediss" | "valkeys" => Self::TLS,
            _ => return Err(invalid()),
        };
        let database = match url.path().trim_matches('/') {
            "" => 0,
            number => number.parse().map_err(|_| invalid())?,
        };
        let user = percent_decode_str(url.username()).decode_utf8().map_err(|_| invalid())?;
        let password =
            url.password().map(|text| Zeroizing::new(percent_decode_str(text).collect()));
        let host = url.host_str().ok_or_else(invalid)?;
        let mut address = Self {
            endpoint: Endpoint::new(scheme, host, url.port().unwrap_or(PORT))?,
            user: Some(user.into_owned()),
            password,
            database,
            uses_resp3: false,
        };
        for (name, value) in url.query_pairs() {
            address.set_option(&name, &value).ok_or_else(invalid)?;
        }
        // Redis clients ignore a user without a password.
        address.user.take_if(|user| user.is_empty() || address.password.is_none());
        Ok(address)
    }

    /// `None` if the value is invalid. As in Spin, the options that tune other clients are ignored.
    fn set_option(&mut self, name: &str, value: &str) -> Option<()> {
        match (name.trim().to_ascii_lowercase().as_str(), value) {
            ("protocol", "2" | "resp2") => self.uses_resp3 = false,
            ("protocol", "3" | "resp3") => self.uses_resp3 = true,
            ("protocol", _) => return None,
            ("ssl" | "tls", _) => match value.to_ascii_lowercase().as_str() {
                "false" | "0" | "no" | "off" => {}
                _ => self.endpoint.scheme = Self::TLS,
            },
            ("db" | "defaultdatabase", _) => self.database = value.parse().ok()?,
            ("user" | "username", _) => self.user = Some(value.to_owned()),
            ("password", _) => self.password = Some(Zeroizing::new(value.into())),
            _ => {}
        }
        Some(())
    }

    /// Identifies the connections to this address that serve one `purpose`.
    pub fn pool_key(&self, purpose: &str) -> PoolKey {
        let Self { endpoint, user, password, database, uses_resp3 } = self;
        let settings = format!("{purpose} {endpoint} {user:?} {database} {uses_resp3}");
        let password = password.as_ref().map_or(&[][..], |password| password.as_slice());
        PoolKey::new(&[settings.as_bytes(), password])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_addresses_of_providers_keep_their_meaning() {
        for text in [
            "db:6380,password=a/b=,ssl=True,abortConnect=False,defaultDatabase=2\n",
            "db, ssl=TRUE , password=a/b=,defaultDatabase=2,",
            "redis://:a%2Fb=@db:6380/2?tls=yes",
            "redis://db:6380?ssl=true&db=2&password=a/b=&family=0",
            "valkeys://:a%2Fb=@db:6380/2?ssl_cert_reqs=required",
        ] {
            let Address { endpoint, password, database, .. } = Address::parse(text).expect(text);
            assert_eq!(format!("{endpoint}/{database}"), "rediss://db:6380/2", "{text}");
            assert_eq!(password.unwrap().as_slice(), b"a/b=", "{text}");
        }
    }

    #[test]
    fn addresses_are_parsed_and_errors_show_no_password() {
        let address = Address::parse("rediss://app:p%40ss@[::1]:7000/3?protocol=resp3").unwrap();
        assert_eq!(address.endpoint.to_string(), "rediss://[::1]:7000");
        assert_eq!((address.user.as_deref(), address.database), (Some("app"), 3));
        assert_eq!(address.password.unwrap().as_slice(), b"p@ss");
        assert_eq!(Address::parse("redis://DB/").unwrap().endpoint.to_string(), "redis://db:6379");
        for bad in [
            "db:6379",
            "db,password=hunter2,serviceName=primary",
            "redis://",
            "unix:///hunter2",
            "redis://:hunter2@db/x",
            "redis://:hunter2@db:70000",
            "redis://hunter2:1/2@db",
            "redis://:s3@hunter2?ret@db",
            "rediss://:hunter2@db#insecure",
        ] {
            let error = Address::parse(bad).err().expect(bad);
            assert!(!error.to_string().contains("hunter2"), "{error}");
        }
    }
}
