//! The rule files of hosting platforms and web servers that lie among a site's sources.
//!
//! Each format has a closed set of settings that cannot keep a visitor from a file.

use std::path::Path;

use serde_json::Value;
use skep_api::excerpt;

use super::document::Document;
use super::proxy::{Finding, is_listed, others};
use crate::diagnostics::Origin;

/// `a.b` is a key of a table, or of each table in a list. All below a listed key is in the set.
/// A file wins over a rewrite or redirect of these forms.
const VERCEL: &str = "$schema buildCommand cleanUrls devCommand framework git github headers \
    installCommand name outputDirectory regions rewrites trailingSlash version";
const NETLIFY: &str = "build.base build.command build.environment build.functions build.ignore \
    build.processing build.publish dev functions headers redirects.from redirects.status redirects.to";
const AZURE: &str =
    "$schema globalHeaders mimeTypes navigationFallback platform responseOverrides trailingSlash";
const FIREBASE: &str = "$schema database emulators firestore functions storage hosting.cleanUrls \
    hosting.headers hosting.public hosting.rewrites hosting.site hosting.target hosting.trailingSlash";
/// The patterns of the files that a site does not publish either.
const UNPUBLISHED: &str =
    "firebase.json **/.* **/node_modules/** node_modules node_modules/ .env* .git";
/// No setting of these is in a set.
const UNREAD: &str = ".htpasswd Staticfile.auth _middleware.* lighttpd.conf web.config Web.config";
/// The same for these paths of a project. Elsewhere, a file of that name is content.
const UNREAD_PATHS: &str = "AUTH app.yaml middleware.js middleware.ts netlify/edge-functions/* serve.json static.json \
    vercel.cjs vercel.js vercel.mjs vercel.mts vercel.toml vercel.ts";

#[derive(Clone, Copy)]
pub(crate) enum Format {
    Apache,
    Caddy,
    /// With the keys of its set.
    Keys(&'static str),
    Ignore,
    Unread,
}

impl Format {
    /// `path` is relative to the project.
    pub(crate) fn of(path: &Path) -> Option<Self> {
        Some(match &*path.file_name()?.to_string_lossy() {
            ".htaccess" | "httpd.conf" => Self::Apache,
            name if name.split('.').any(|part| part == "Caddyfile") => Self::Caddy,
            "vercel.json" | "now.json" => Self::Keys(VERCEL),
            "netlify.toml" => Self::Keys(NETLIFY),
            "staticwebapp.config.json" => Self::Keys(AZURE),
            "firebase.json" => Self::Keys(FIREBASE),
            ".vercelignore" => Self::Ignore,
            name if is_listed(UNREAD, name) => Self::Unread,
            _ => is_listed(UNREAD_PATHS, &path.to_string_lossy()).then_some(Self::Unread)?,
        })
    }

    /// Whether the platform runs the code in `api/` instead of publishing it.
    pub(crate) fn has_api(self) -> bool {
        matches!(self, Self::Keys(VERCEL))
    }

    /// The directories that the file publishes, if they exist. Fails for a setting outside the set.
    pub(crate) fn read(self, name: &str, text: Option<&str>) -> Result<Vec<String>, Finding> {
        let finding = |origin, problem: &str| Finding::new(origin, problem, text.unwrap_or(""));
        let unknown = |origin, word: &str| {
            let word =
                if word.contains('`') { word.to_owned() } else { format!("`{}`", excerpt(word)) };
            finding(origin, &format!("{word} is not reproduced by a site"))
        };
        let at_line = |(line, word): others::Unknown| unknown(Origin::line(name, line), &word);
        let Some(text) = text.filter(|_| !matches!(self, Self::Unread)) else {
            return Err(finding(Origin::file(name), "Skep does not read or run this file"));
        };
        match self {
            Self::Caddy => others::of_caddy(text).map(|root| vec![root]).map_err(at_line),
            Self::Keys(keys) => {
                let document = Document::parse(name, text)
                    .map_err(|it| finding(it.origin, "the file is invalid here"))?;
                match unknown_key(&document.value, "", keys) {
                    Some(key) => {
                        Err(unknown(document.origin(&Vec::from_iter(key.split('.'))), &key))
                    }
                    None => Ok(roots(&document.value, keys)),
                }
            }
            Self::Ignore => {
                let is_known =
                    |it: &str| it.is_empty() || it.starts_with('#') || is_unpublished(it);
                let mut lines = (1..).zip(text.lines().map(str::trim));
                lines
                    .find(|it| !is_known(it.1))
                    .map_or(Ok(Vec::new()), |it| Err(at_line((it.0, it.1.into()))))
            }
            Self::Apache | Self::Unread => {
                others::of_apache(text).map(|()| Vec::new()).map_err(at_line)
            }
        }
    }
}

fn roots(settings: &Value, keys: &str) -> Vec<String> {
    let text = |of: &Value, pointer: &str| Some(of.pointer(pointer)?.as_str()?.to_owned());
    match keys {
        VERCEL => vec![text(settings, "/outputDirectory").unwrap_or_else(|| "public".to_owned())],
        NETLIFY => {
            let parts = ["/build/base", "/build/publish"].map(|it| text(settings, it));
            let parts = Vec::from_iter(parts.iter().flatten().map(|it| it.trim_matches('/')));
            vec![parts.join("/")]
        }
        // Firebase has one site, or a list of them.
        _ => {
            let hosting = &settings["hosting"];
            let sites = hosting.as_array().map_or(std::slice::from_ref(hosting), Vec::as_slice);
            sites.iter().filter_map(|it| text(it, "/public")).collect()
        }
    }
}

fn is_unpublished(pattern: &str) -> bool {
    UNPUBLISHED.split(' ').any(|it| it == pattern)
}

/// The first key at or below `path` that is not among the `keys`.
fn unknown_key(value: &Value, path: &str, keys: &str) -> Option<String> {
    match (path, value) {
        // Netlify takes a password from this header.
        ("headers", _) if value.to_string().to_lowercase().contains("basic-auth") => {
            Some("headers.values.Basic-Auth".to_owned())
        }
        ("redirects.force", Value::Bool(false)) => None,
        ("hosting.ignore", Value::String(pattern)) if is_unpublished(pattern) => None,
        _ if is_listed(keys, path) => None,
        (_, Value::Array(all)) => all.iter().find_map(|it| unknown_key(it, path, keys)),
        (_, Value::Object(all)) => all.iter().find_map(|(key, it)| {
            unknown_key(it, format!("{path}.{key}").trim_start_matches('.'), keys)
        }),
        _ => Some(path.to_owned()),
    }
}
