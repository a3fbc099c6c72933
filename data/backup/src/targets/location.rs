//! The address of a target, and the credentials of a bucket.

use std::path::{Component, Path, PathBuf};

use reqwest::Url;
use skep_api::{Error, Result, decode_text, excerpt};

/// The region that S3-compatible servers assume.
const REGION_DEFAULT: &str = "us-east-1";
/// The length of an address, which leaves room for object names in S3's 1,024 bytes.
const TARGET_BYTES_MAX: usize = 400;

/// Where a target is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Location {
    pub(super) kind: Kind,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Kind {
    Directory(PathBuf),
    Bucket(BucketAddress),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BucketAddress {
    pub(super) endpoint: Url,
    /// Whether the endpoint is Amazon's, which expects the bucket in the host name.
    pub(super) is_amazon: bool,
    pub(super) region: String,
    pub(super) bucket: String,
    /// Empty, or ending with a slash.
    pub(super) prefix: String,
}

/// An access key for a bucket.
#[derive(Clone)]
pub struct Credentials(pub(super) rusty_s3::Credentials);

impl Location {
    /// Parses `s3://BUCKET/PREFIX` or an absolute directory. `endpoint` and `region` may be empty.
    pub fn parse(target: &str, endpoint: &str, region: &str) -> Result<Self> {
        if [target, endpoint, region].iter().any(|text| text.len() > TARGET_BYTES_MAX) {
            let rule = format!("a target, endpoint or region has at most {TARGET_BYTES_MAX} bytes");
            return Err(Error::invalid(rule));
        }
        if let Some(rest) = target.strip_prefix("s3://") {
            return Ok(Self { kind: Kind::Bucket(BucketAddress::parse(rest, endpoint, region)?) });
        }
        let path = Path::new(target);
        if !path.is_absolute() || path.components().any(|part| part == Component::ParentDir) {
            return Err(Error::invalid(format!("{:?} is not a backup target", excerpt(target)))
                .hint("write `s3://BUCKET/PREFIX`, or an absolute directory without `..`"));
        }
        if !(endpoint.is_empty() && region.is_empty()) {
            return Err(Error::invalid("--endpoint and --region apply only to an `s3://` target"));
        }
        Ok(Self { kind: Kind::Directory(path.components().collect()) })
    }

    /// The directory, unless the target is a bucket.
    pub fn directory(&self) -> Option<&Path> {
        match &self.kind {
            Kind::Directory(path) => Some(path),
            Kind::Bucket(_) => None,
        }
    }
}

impl BucketAddress {
    /// Whether the bucket's name can begin Amazon's host name. The certificate covers no dot, and
    /// old buckets may have capitals and underscores.
    pub(super) fn is_host_label(&self) -> bool {
        let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
        self.bucket.len() <= 63 && self.bucket.bytes().all(is_allowed)
    }

    /// The endpoint without the bucket's name, if its host begins with that.
    pub(super) fn without_bucket(&self) -> Option<Url> {
        let domain = self.endpoint.domain().filter(|_| !self.is_amazon)?;
        let mut endpoint = self.endpoint.clone();
        endpoint.set_host(Some(domain.strip_prefix(&self.bucket)?.strip_prefix('.')?)).ok()?;
        Some(endpoint)
    }

    fn parse(path: &str, endpoint: &str, region: &str) -> Result<Self> {
        let is_name = |name: &str| {
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
            !name.is_empty() && !name.starts_with('.') && name.bytes().all(is_allowed)
        };
        let path = path.trim_end_matches('/');
        // The text is not repeated, because it could hold a password.
        if !path.split('/').all(is_name) {
            return Err(Error::invalid(
                "the bucket and each part of the prefix must consist of letters, digits, `_`, `.` \
                 and `-`",
            )
            .hint("write the target like `s3://backups/production`"));
        }
        let region = if region.is_empty() { REGION_DEFAULT } else { region };
        if !is_name(region) {
            return Err(Error::invalid(format!("{:?} is not a region", excerpt(region)))
                .hint("write it like `eu-central-1`"));
        }
        let domain = match region.split('-').next() {
            Some("cn") => "amazonaws.com.cn",
            Some("eusc") => "amazonaws.eu",
            _ => "amazonaws.com",
        };
        let amazon = format!("https://s3.{region}.{domain}");
        let is_amazon = endpoint.is_empty();
        let url = Url::parse(if is_amazon { amazon.as_str() } else { endpoint }).ok();
        let url = url.filter(|url| {
            ["http", "https"].contains(&url.scheme())
                && url.username().is_empty()
                && url.password().is_none()
                && url.query().is_none()
                && url.fragment().is_none()
        });
        let endpoint = url.ok_or_else(|| {
            Error::invalid("the endpoint must be an HTTP or HTTPS URL without a login or a query")
                .hint("write it like `https://s3.example.com:9000`")
        })?;
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        let prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
        Ok(Self { endpoint, is_amazon, region: region.into(), bucket: bucket.into(), prefix })
    }
}

impl Credentials {
    /// Parses `ACCESS_KEY:SECRET_KEY`, or lines that set `AWS_ACCESS_KEY_ID`,
    /// `AWS_SECRET_ACCESS_KEY` and optionally `AWS_SESSION_TOKEN`. The error does not repeat them.
    pub fn parse(content: &[u8]) -> Result<Self> {
        let text = decode_text(content).unwrap_or_default();
        // Neither key contains white space, so a comment may follow a value.
        let text = text.replace('\t', " ");
        let lines = text.lines().map(|line| line.split(" #").next().unwrap_or_default().trim());
        let lines =
            Vec::from_iter(lines.filter(|it| !it.is_empty() && !it.starts_with(['#', ';'])));
        let setting = |wanted: &str| {
            let mut values = lines.iter().filter_map(|line| {
                let (name, value) = line.trim_start_matches("export ").split_once('=')?;
                let value = value.trim().trim_matches(['"', '\'']);
                name.trim().eq_ignore_ascii_case(wanted).then_some(value)
            });
            // With several profiles, it is unclear which one is meant.
            values.next().filter(|_| values.next().is_none())
        };
        let pair = setting("AWS_ACCESS_KEY_ID").zip(setting("AWS_SECRET_ACCESS_KEY"));
        let pair = pair.or_else(|| lines.first().filter(|_| lines.len() == 1)?.split_once(':'));
        let is_word = |word: &str| !word.is_empty() && word.bytes().all(|b| b.is_ascii_graphic());
        let (key, secret) =
            pair.filter(|(key, secret)| is_word(key) && is_word(secret)).ok_or_else(|| {
                Error::invalid("the bucket's credentials are not in a known format").hint(
                    "write one line `ACCESS_KEY:SECRET_KEY`, or the two lines \
                     `AWS_ACCESS_KEY_ID=...` and `AWS_SECRET_ACCESS_KEY=...`",
                )
            })?;
        Ok(Self(match setting("AWS_SESSION_TOKEN").filter(|token| !token.is_empty()) {
            Some(token) => rusty_s3::Credentials::new_with_token(key, secret, token),
            None => rusty_s3::Credentials::new(key, secret),
        }))
    }

    /// The credentials in the variables `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`.
    pub fn from_env() -> Option<Self> {
        rusty_s3::Credentials::from_env().map(Self)
    }
}
