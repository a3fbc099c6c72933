//! The address of an MQTT broker.

use percent_encoding::percent_decode_str;
use skep_outbound::{Endpoint, Error, PoolKey, check_address_length, check_after_login};
use url::Url;
use zeroize::Zeroizing;

/// The keep-alive if none is stated. Without one, a lost connection would go unnoticed.
const KEEP_ALIVE_DEFAULT_SECS: u16 = 30;
/// The length of a user name, a password or a client ID. It leaves room for a token.
const TEXT_BYTES_MAX: usize = 16 << 10;

/// A broker, and how to log in. Only its `endpoint` may be shown.
#[derive(Clone, PartialEq)]
pub struct Address {
    pub endpoint: Endpoint,
    pub(super) username: String,
    pub(super) password: Zeroizing<String>,
    pub(super) keep_alive_secs: u16,
    /// The start of a publisher's client ID.
    pub(super) client_id: String,
    /// Whether that is the whole ID; `None` if the address has an ID and leaves this open.
    pub is_exact_id: Option<bool>,
    /// Whether an exact ID may get a suffix after all, once another client turns out to use it.
    pub(super) allows_suffix: bool,
}

impl Address {
    pub(super) const TLS: &'static str = "mqtts";

    /// Parses `mqtt[s]://[USER:PASSWORD@]HOST[:PORT][?client_id=ID]`. An empty `username` or
    /// `password` is taken from the URL. Other parameters tune Spin's client, and have no meaning here.
    pub fn parse(
        text: &str,
        username: &str,
        password: &str,
        keep_alive_secs: u64,
    ) -> Result<Self, Error> {
        check_address_length(text)?;
        if username.len().max(password.len()) > TEXT_BYTES_MAX {
            let rule = format!("a user name or a password has at most {TEXT_BYTES_MAX} bytes");
            return Err(Error::Address(rule));
        }
        let invalid = || {
            let rule =
                "an MQTT address must be `mqtt://HOST[:PORT]`, or start with `mqtts://` for TLS";
            Error::Address(rule.to_owned())
        };
        // A path or a fragment can be the rest of a password that lacks escapes.
        let is_plain = |url: &Url| url.fragment().is_none() && matches!(url.path(), "" | "/");
        let url = Url::parse(text).ok().filter(is_plain).ok_or_else(invalid)?;
        // Some brokers require an `@` in the client ID.
        let query = url.query().unwrap_or_default();
        check_after_login(query.split_once("client_id=").map_or(query, |(before, _)| before))?;
        let (scheme, port) = match url.scheme() {
            "mqtt" | "tcp" => ("mqtt", 1883),
            "mqtts" | "ssl" => (Self::TLS, 8883),
            _ => return Err(invalid()),
        };
        let stated_or = |stated: &str, in_url: &str| match stated {
            "" => percent_decode_str(in_url).decode_utf8_lossy().into_owned(),
            stated => stated.to_owned(),
        };
        let parameter = |name: &str| {
            url.query_pairs().find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
        };
        let client_id = parameter("client_id").filter(|id| !id.is_empty());
        let is_exact_id = parameter("exact_client_id").map(|value| value == "true");
        let host = url.host_str().ok_or_else(invalid)?;
        Ok(Self {
            endpoint: Endpoint::new(scheme, host, url.port().unwrap_or(port))?,
            username: stated_or(username, url.username()),
            password: Zeroizing::new(stated_or(password, url.password().unwrap_or_default())),
            keep_alive_secs: match u16::try_from(keep_alive_secs) {
                Ok(0) => KEEP_ALIVE_DEFAULT_SECS,
                stated => stated.unwrap_or(u16::MAX),
            },
            allows_suffix: is_exact_id != Some(true),
            is_exact_id: is_exact_id.or(client_id.is_none().then_some(false)),
            client_id: client_id.unwrap_or_else(|| "skep".to_owned()),
        })
    }

    pub fn has_exact_id(&self) -> bool {
        self.is_exact_id == Some(true)
    }

    /// Identifies the connections that can stand in for each other. A broker allows one connection
    /// for a client ID, whatever its other settings.
    pub(super) fn pool_key(&self) -> PoolKey {
        let Self { endpoint, username, password, keep_alive_secs, client_id, .. } = self;
        if self.has_exact_id() {
            return PoolKey::new(&[endpoint.to_string().as_bytes(), client_id.as_bytes()]);
        }
        let settings = format!("{endpoint} {username:?} {keep_alive_secs} {client_id:?}");
        PoolKey::new(&[settings.as_bytes(), password.as_bytes()])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stated_client_id_can_be_exact_by_default() {
        for (query, expected) in [
            ("", Some(false)),
            ("client_id=", Some(false)),
            ("client_id=a", None),
            ("client_id=a&exact_client_id=true", Some(true)),
            ("client_id=a&exact_client_id=false", Some(false)),
        ] {
            let parse = |user| Address::parse(&format!("mqtt://b?{query}"), user, "", 0).unwrap();
            assert_eq!(parse("ann").is_exact_id, expected, "{query}");
            let is_one_connection = parse("ann").pool_key() == parse("bob").pool_key();
            assert_eq!(is_one_connection, expected == Some(true), "{query}");
        }
    }

    #[test]
    fn addresses_are_parsed_and_errors_show_no_password() {
        let address = Address::parse("ssl://ann:p%40ss@Broker?client_id=a", "", "", 0).unwrap();
        assert_eq!(address.endpoint.to_string(), "mqtts://broker:8883");
        let texts = [&address.username, &*address.password, &address.client_id];
        assert_eq!(texts, ["ann", "p@ss", "a"]);
        let address = Address::parse("tcp://ann@[::1]:1/", "bob", "", u64::MAX).unwrap();
        assert_eq!((address.username.as_str(), address.keep_alive_secs), ("bob", u16::MAX));
        assert_eq!(Address::parse("mqtt://a?client_id=b@c", "", "", 0).unwrap().client_id, "b@c");
        for bad in [
            "broker:1883",
            "mqtt://",
            "ws://:hunter2@a",
            "mqtt://hunter2:1/2@a",
            "mqtt://ann:s3@hunter2?ret@a",
        ] {
            let error = Address::parse(bad, "", "", 30).err().expect(bad);
            assert!(!error.to_string().contains("hunter2"), "{error}");
        }
    }
}
