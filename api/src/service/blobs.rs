//! Where a service keeps the objects of `wasi:blobstore`: in a volume, or in the bucket of its option `blobs`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Error, Result, excerpt};

/// The mount point of the volume.
pub const BLOBS_DIRECTORY: &str = "/var/lib/blobs";
/// How the names of the interfaces begin.
pub const BLOBS_PACKAGE: &str = "wasi:blobstore/";

/// The S3-compatible bucket with a service's blobs.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BlobBucket {
    /// `s3://BUCKET[/PREFIX]`.
    pub bucket: String,
    /// Empty for Amazon's.
    pub endpoint: String,
    pub region: String,
    /// The absolute target of the secret with the access key. The task gets no file there.
    pub credentials_path: String,
}

impl BlobBucket {
    pub const LABEL: &'static str = "skep.blobs";

    /// Parses the label's value. Errors repeat no value, because one may contain a password.
    pub fn parse(text: &str) -> Result<Self> {
        let invalid = |rule: &str| Error::invalid_option(Self::LABEL, rule);
        let mut fields: BTreeMap<String, String> = serde_json::from_str(text).map_err(|_| {
            invalid(
                r#"must be a mapping like `{"bucket": "s3://media", "credentials_secret": "s3"}`"#,
            )
        })?;
        let [bucket, endpoint, region, secret] =
            ["bucket", "endpoint", "region", "credentials_secret"]
                .map(|key| fields.remove(key).unwrap_or_default());
        if let Some(key) = fields.keys().next() {
            return Err(invalid(&format!(
                "{:?} is not `bucket`, `endpoint`, `region` or `credentials_secret`",
                excerpt(key)
            )));
        }
        if !bucket.starts_with("s3://") {
            return Err(invalid("`bucket` must be `s3://BUCKET[/PREFIX]`"));
        }
        if secret.is_empty() {
            return Err(invalid("`credentials_secret` must be the target of a secret"));
        }
        let directory = if secret.starts_with('/') { "" } else { "/run/secrets/" };
        Ok(Self { bucket, endpoint, region, credentials_path: format!("{directory}{secret}") })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_pinned() {
        let bucket = BlobBucket::parse(r#"{"bucket": "s3://a/b", "credentials_secret": "key"}"#);
        assert_eq!(
            serde_json::to_string(&bucket.unwrap()).unwrap(),
            r#"{"bucket":"s3://a/b","endpoint":"","region":"","credentials_path":"/run/secrets/key"}"#
        );
    }

    #[test]
    fn an_invalid_option_is_refused_without_its_values() {
        for (option, rule) in [
            ("s3://ann:hunter2@media", "must be a mapping"),
            (r#"{"bucket": "/hunter2"}"#, "`bucket` must be"),
            (r#"{"bucket": "s3://media"}"#, "`credentials_secret` must be"),
            (r#"{"bucket": "s3://media", "key": "hunter2"}"#, r#""key" is not"#),
        ] {
            let message = BlobBucket::parse(option).expect_err(option).message;
            assert!(message.contains(rule) && !message.contains("hunter2"), "{message}");
        }
    }
}
