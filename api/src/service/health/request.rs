//! The method, headers and body of an HTTP health check.

use serde::{Deserialize, Serialize};

use super::flags::Effect;
use super::refused;
use crate::{Result, excerpt};

/// How the request of an HTTP health check differs from a plain `GET`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HealthRequest {
    /// The method, unless it is the default, `GET`.
    pub method: Option<String>,
    /// Headers, with names in lower case. They replace the default headers of the same name.
    pub headers: Vec<(String, String)>,
    /// The user and password for basic authentication.
    pub credentials: Option<(String, String)>,
    /// The body.
    pub body: String,
    /// The body's media type, unless a header sets it.
    pub content_type: Option<String>,
}

impl HealthRequest {
    /// HTTP servers accept about 100 headers, and the worker adds a few.
    const HEADERS_MAX: usize = 64;

    /// Applies one flag with its value.
    pub(super) fn apply(&mut self, effect: Effect, value: &str) -> Result<()> {
        match effect {
            Effect::Switch | Effect::Ignored | Effect::Url => {}
            Effect::Header => {
                let (name, value) = value.split_once(':').ok_or_else(|| invalid_header(value))?;
                self.add_header(name, value)?;
            }
            Effect::HeaderValue("cookie") if !value.contains('=') => return Err(from_file(value)),
            Effect::HeaderValue(name) => self.add_header(name, value)?,
            Effect::Method if is_token(value) => self.method = Some(value.to_ascii_uppercase()),
            Effect::Method => {
                let message = format!("`{}` is not an HTTP method", excerpt(value));
                return Err(refused(&message, "use a method such as GET or POST"));
            }
            Effect::Form | Effect::Json if value.starts_with('@') => return Err(from_file(value)),
            Effect::Form => self.add_body("application/x-www-form-urlencoded", "&", value),
            Effect::Json => self.add_body("application/json", "", value),
            Effect::Credentials => {
                let (user, password) = value.split_once(':').unwrap_or((value, ""));
                self.credentials = Some((user.to_owned(), password.to_owned()));
            }
            Effect::User => self.credentials.get_or_insert_default().0 = value.to_owned(),
            Effect::Password => self.credentials.get_or_insert_default().1 = value.to_owned(),
        }
        Ok(())
    }

    fn add_header(&mut self, name: &str, value: &str) -> Result<()> {
        if !is_token(name) || value.contains(char::is_control) {
            return Err(invalid_header(&format!("{name}:{value}")));
        }
        if self.headers.len() == Self::HEADERS_MAX {
            let message = format!("a request may have at most {} headers", Self::HEADERS_MAX);
            return Err(refused(&message, "remove some headers"));
        }
        self.headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
        Ok(())
    }

    fn add_body(&mut self, content_type: &str, separator: &str, part: &str) {
        if !self.body.is_empty() {
            self.body.push_str(separator);
        }
        self.body.push_str(part);
        self.content_type = Some(content_type.to_owned());
        self.method.get_or_insert_with(|| "POST".to_owned());
    }
}

fn is_token(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

fn invalid_header(text: &str) -> crate::Error {
    refused(&format!("{:?} is not a header", excerpt(text)), "write it like 'Accept: text/plain'")
}

fn from_file(value: &str) -> crate::Error {
    let message = format!("`{}` names a file, which a check cannot read", excerpt(value));
    refused(&message, "put the content on the command line")
}
