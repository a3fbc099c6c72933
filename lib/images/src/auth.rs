//! Registry credentials, from a request or from Docker's config file.

mod helper;

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde::Deserialize;
use serde_json::json;
use skep_api::{Bytes, SecretBytes};

pub use self::helper::CredentialHelper;
use crate::ImageError;

/// The largest config file and the largest header that are read. Docker's are some KiB.
const TEXT_MAX: Bytes = Bytes::mib(1);

/// Docker Hub's key in Docker's config file.
const DOCKER_HUB_KEY: &str = "https://index.docker.io/v1/";

/// The user name with which Docker marks a password as an identity token.
const IDENTITY_TOKEN_USER: &str = "<token>";

const FORGIVING: GeneralPurposeConfig =
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
const STANDARD: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, FORGIVING);
const URL_SAFE: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, FORGIVING);

/// The credentials for a registry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Auth {
    /// The registry's entry in the store's Docker config file, or else anonymous access.
    #[default]
    FromConfig,
    /// A user with a password. For the user `<token>`, the password is an identity token.
    Password {
        /// The user's name.
        user: String,
        /// The password.
        password: SecretBytes,
    },
    /// A token that the registry accepts directly.
    Token(SecretBytes),
}

/// The credentials that a Docker config file or its helper has for a registry.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct StoredCredentials {
    /// [`Auth::FromConfig`] if there are none.
    pub auth: Auth,
    /// Why the credential helper gave none, if it failed.
    pub helper_failure: Option<String>,
}

impl StoredCredentials {
    /// Whether a key under `auths` in Docker's config file holds the credentials of that registry.
    pub fn is_key_of(key: &str, registry: &str) -> bool {
        names(key, registry)
    }

    /// Asks the registry's credential helper, then the file's own entries. Blocks.
    pub fn find(file: &Path, registry: &str) -> Result<Self, ImageError> {
        let config = read_config(file)?;
        let helper_failure = match config.helper(registry).map(|helper| helper.get()) {
            Some(Ok(Some(auth))) => return Ok(Self { auth, helper_failure: None }),
            Some(Err(error)) => Some(error.to_string()),
            Some(Ok(None)) | None => None,
        };
        let entry = config.auths.into_iter().find(|(key, _)| names(key, registry));
        let auth = entry.map(|(_, entry)| entry.into_auth()).transpose();
        match auth.map_err(|reason| unusable(file, reason))?.unwrap_or_default() {
            Auth::FromConfig => Ok(Self { auth: Auth::FromConfig, helper_failure }),
            auth => Ok(Self { auth, helper_failure: None }),
        }
    }
}

impl Auth {
    /// The value of an `X-Registry-Auth` header with these credentials, if there are any.
    pub fn to_header(&self, registry: &str) -> Option<SecretBytes> {
        let text = |secret: &SecretBytes| String::from_utf8_lossy(secret.expose()).into_owned();
        let mut value = match (self, self.identity_token()) {
            (Self::FromConfig, _) => return None,
            (_, Some(token)) => json!({"identitytoken": text(token)}),
            (Self::Token(token), _) => json!({"registrytoken": text(token)}),
            (Self::Password { user, password }, _) => {
                json!({"username": user, "password": text(password)})
            }
        };
        value["serveraddress"] = registry.into();
        Some(SecretBytes::new(URL_SAFE.encode(value.to_string()).into_bytes()))
    }

    pub(crate) fn identity_token(&self) -> Option<&SecretBytes> {
        match self {
            Self::Password { user, password } if user == IDENTITY_TOKEN_USER => Some(password),
            _ => None,
        }
    }

    /// Reads the value of an `X-Registry-Auth` header: JSON in base64, as Docker's clients send it.
    pub fn from_header(value: &str) -> Result<Self, ImageError> {
        let bad = |reason: String| {
            ImageError::Credentials(format!("the registry credentials cannot be read: {reason}"))
        };
        let value = value.trim();
        if value.len() as u64 > TEXT_MAX.0 {
            return Err(bad(format!("they are larger than {} bytes", TEXT_MAX.0)));
        }
        // These parsers' errors give only a position, so they cannot leak a password.
        let json = decode(value).ok_or_else(|| bad("they are not base64".to_owned()))?;
        if json.iter().all(u8::is_ascii_whitespace) {
            return Ok(Self::FromConfig);
        }
        let header: Entry = serde_json::from_slice(&json).map_err(|error| {
            bad(format!("they are not JSON (column {} of {} bytes)", error.column(), json.len()))
        })?;
        header.into_auth().map_err(bad)
    }
}

/// Where Docker's client keeps its credentials: `$DOCKER_CONFIG/config.json`, or
/// `~/.docker/config.json`.
pub fn default_docker_config() -> Option<PathBuf> {
    let set = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let dir = set("DOCKER_CONFIG").or_else(|| set("HOME").map(|home| home.join(".docker")))?;
    Some(dir.join("config.json"))
}

/// The registry that an `X-Registry-Auth` header was made for, if that is not `host`.
pub(crate) fn other_registry(header: &[u8], host: &str) -> Option<String> {
    let canonical = |address: &str| {
        let address = address.split_once("://").map_or(address, |(_, rest)| rest).to_lowercase();
        match address.split('/').next().unwrap_or_default().trim_end_matches(":443") {
            "index.docker.io" | "registry-1.docker.io" => "docker.io".to_owned(),
            host => host.to_owned(),
        }
    };
    let json = decode(str::from_utf8(header).ok()?.trim())?;
    let fields: serde_json::Value = serde_json::from_slice(&json).ok()?;
    let named = canonical(fields.get("serveraddress")?.as_str()?);
    (!named.is_empty() && named != canonical(host)).then_some(named)
}

/// Reads a Docker config file. A missing or empty file has no entries.
fn read_config(file: &Path) -> Result<DockerConfig, ImageError> {
    let mut text = Vec::new();
    match std::fs::File::open(file)
        .and_then(|opened| opened.take(TEXT_MAX.0 + 1).read_to_end(&mut text))
    {
        Ok(_) => {}
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        Err(error) => return Err(ImageError::io("read", file)(error)),
    }
    let bad = |reason| unusable(file, reason);
    if text.len() as u64 > TEXT_MAX.0 {
        return Err(bad(format!("it is larger than {} bytes", TEXT_MAX.0)));
    }
    let text = skep_api::decode_text(&text).map_err(|error| bad(error.to_string()))?;
    if text.trim().is_empty() {
        return Ok(DockerConfig::default());
    }
    serde_json::from_str(&text).map_err(|error| {
        bad(format!("it is not JSON (line {}, column {})", error.line(), error.column()))
    })
}

fn unusable(file: &Path, reason: String) -> ImageError {
    ImageError::Credentials(format!("`{}` cannot be used: {reason}", file.display()))
}

/// Whether a key of `auths` names that registry: old clients wrote a whole address.
fn names(key: &str, registry: &str) -> bool {
    if server_address(registry) == key && key == DOCKER_HUB_KEY {
        return true;
    }
    let host = key.trim_start_matches("https://").trim_start_matches("http://");
    host.split('/').next() == Some(registry)
}

/// The name under which Docker's client stores a registry's credentials.
fn server_address(registry: &str) -> &str {
    if matches!(registry, "docker.io" | "index.docker.io") { DOCKER_HUB_KEY } else { registry }
}

/// `base64(user:password)`.
fn from_pair(text: &str) -> Result<Option<Auth>, String> {
    if text.is_empty() {
        return Ok(None);
    }
    let pair = decode(text).and_then(|pair| String::from_utf8(pair).ok());
    let pair = pair.ok_or_else(|| "its `auth` is not base64".to_owned())?;
    let (user, password) =
        pair.split_once(':').ok_or_else(|| "its `auth` is not `USER:PASSWORD`".to_owned())?;
    // Docker's client pads passwords with zero bytes.
    let password = password.trim_end_matches('\0');
    Ok(Some(password_of(user.to_owned(), password.to_owned())))
}

fn password_of(user: String, password: String) -> Auth {
    Auth::Password { user, password: SecretBytes::new(password.into_bytes()) }
}

/// Decodes base64 in either alphabet, padded or not.
pub(crate) fn decode(text: &str) -> Option<Vec<u8>> {
    let engine = if text.contains(['-', '_']) { &URL_SAFE } else { &STANDARD };
    engine.decode(text).ok()
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct DockerConfig {
    auths: BTreeMap<String, Entry>,
    creds_store: Option<String>,
    cred_helpers: BTreeMap<String, String>,
}

impl DockerConfig {
    fn helper(&self, registry: &str) -> Option<CredentialHelper> {
        let own = self.cred_helpers.iter().find(|(key, _)| names(key, registry));
        let name = own.map(|(_, name)| name).or(self.creds_store.as_ref())?;
        let server = server_address(registry).to_owned();
        (!name.is_empty()).then(|| CredentialHelper { name: name.clone(), server })
    }
}

/// Credentials in a config file or in a header.
#[derive(Deserialize, Default)]
#[serde(default)]
struct Entry {
    username: String,
    password: String,
    auth: String,
    identitytoken: String,
    registrytoken: String,
}

impl Entry {
    fn into_auth(self) -> Result<Auth, String> {
        Ok(if !self.registrytoken.is_empty() {
            Auth::Token(SecretBytes::new(self.registrytoken.into_bytes()))
        } else if !self.identitytoken.is_empty() {
            password_of(IDENTITY_TOKEN_USER.to_owned(), self.identitytoken)
        } else if !self.username.is_empty() || !self.password.is_empty() {
            password_of(self.username, self.password)
        } else {
            from_pair(&self.auth)?.unwrap_or_default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ann() -> Auth {
        password_of("ann".to_owned(), "s3:cret".to_owned())
    }

    #[test]
    fn a_header_belongs_to_the_registry_that_it_names() {
        for (named, host, other) in [
            ("a.test", "a.test", None),
            ("https://A.test:443/v2/", "a.test", None),
            (DOCKER_HUB_KEY, "docker.io", None),
            ("", "a.test", None),
            (DOCKER_HUB_KEY, "a.test", Some("docker.io")),
            ("a.test", "a.test:5000", Some("a.test")),
        ] {
            let header = ann().to_header(named).unwrap();
            assert_eq!(other_registry(header.expose(), host).as_deref(), other, "{named}");
        }
    }

    #[test]
    fn the_header_of_dockers_clients_is_read() {
        let header = |json: &str| Auth::from_header(&URL_SAFE.encode(json));
        let with_password =
            header(r#"{"username":"ann","password":"s3:cret","serveraddress":"x"}"#);
        assert_eq!(with_password.expect("a password"), ann());
        assert_eq!(header(r#"{"auth":"YW5uOnMzOmNyZXQ="}"#).expect("a pair"), ann());
        assert_eq!(header("{}").expect("nobody"), Auth::FromConfig);
        assert_eq!(Auth::from_header("").expect("nobody"), Auth::FromConfig);
        let token = header(r#"{"registrytoken":"abc"}"#).expect("a token");
        assert_eq!(token, Auth::Token(SecretBytes::new(b"abc".to_vec())));
        let plain = STANDARD.encode(r#"{"username":"ann","password":"s3:cret"}"#);
        assert_eq!(Auth::from_header(&plain).expect("unpadded or not"), ann());
    }

    #[test]
    fn errors_and_debug_prints_repeat_nothing_of_a_password() {
        let bad = [
            "hunter2!".to_owned(),
            URL_SAFE.encode("hunter2"),
            URL_SAFE.encode(r#"{"username":1,"password":"hunter2"}"#),
            URL_SAFE.encode(r#"{"auth":"hunter2"}"#),
        ];
        for value in bad {
            let error = Auth::from_header(&value).expect_err(&value);
            assert!(!format!("{error} {error:?}").contains("hunter2"), "{error}");
        }
        assert!(!format!("{:?}", ann()).contains("s3"));
    }

    #[test]
    fn dockers_config_file_is_searched_by_registry() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("config.json");
        assert_eq!(
            StoredCredentials::find(&file, "a.example").expect("no file").auth,
            Auth::FromConfig
        );
        let text = r#"{
            "auths": {
                "https://index.docker.io/v1/": {"auth": "YW5uOnMzOmNyZXQ="},
                "localhost:5000": {"auth": "YW5uOnMzOmNyZXQ="},
                "https://old.example/v2/": {"username": "ann", "password": "s3:cret"},
                "kept.example": {}
            },
            "credHelpers": {"gcr.example": "gcloud"}, "credsStore": "absent", "HttpHeaders": {}
        }"#;
        std::fs::write(&file, text).expect("write");
        for registry in ["docker.io", "localhost:5000", "old.example"] {
            let found = StoredCredentials::find(&file, registry).expect(registry);
            assert_eq!(found.auth, ann(), "{registry}");
        }
        for (registry, helper) in
            [("gcr.example", "gcloud"), ("kept.example", "absent"), ("localhost", "absent")]
        {
            let found = CredentialHelper::configured(&file, registry).expect(registry);
            assert_eq!(found.expect("a helper").name, helper, "{registry}");
        }
    }

    #[test]
    fn a_config_file_that_cannot_be_read_says_where() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("config.json");
        for (text, reason) in [
            ("{", "not JSON (line 1"),
            (r#"{"auths":{"a":{"auth":"!"}}}"#, "not base64"),
            (r#"{"auths":{"a":{"auth":"YW5u"}}}"#, "not `USER:PASSWORD`"),
        ] {
            std::fs::write(&file, text).expect("write");
            let error = StoredCredentials::find(&file, "a").expect_err(text).to_string();
            assert!(error.contains(reason) && error.contains("config.json"), "{error}");
        }
    }
}
