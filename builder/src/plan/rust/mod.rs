//! Decides what a tokio program needs in order to run in a task, from the crates that it links.
//!
//! | the program | its build |
//! |---|---|
//! | uses only the parts of tokio that compile for WASI | is plain |
//! | sets `tokio_unstable` itself, and has one thread or would be refused | is plain, since it may have been ported |
//! | links a crate that cannot work | is refused before anything compiles |
//! | is any other | gets the edits of `adapters/rust/edits.toml` |

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use semver::{Version, VersionReq};
use serde::Deserialize;
use serde_json::{Value, json};

use super::component::CARGO;
use super::follow::is_among;
use super::project::WEB;
use crate::diagnostics::{Error, Result};
use crate::facts::Facts;

/// The arguments with which `cargo tree` prints what [`parse_tree`] reads.
pub(crate) const TREE: &str = "tree --color never --prefix depth --format |{p}|{f}";
pub(crate) const EDITS: &str = include_str!("../../../adapters/rust/edits.toml");
/// The files that `module` can name.
pub(crate) const MODULES: [(&str, &str); 4] = [
    ("tls.rs", include_str!("../../../adapters/rust/tls.rs")),
    ("appender.rs", include_str!("../../../adapters/rust/appender.rs")),
    ("tokio.rs", include_str!("../../../adapters/rust/tokio.rs")),
    ("authorities.rs", include_str!("../../../adapters/rust/authorities.rs")),
];
pub(crate) const ROOT: &str = "src/lib.rs";
/// With one of these, tokio does not compile for WASI as it is.
const NATIVE_FEATURES: &str = "fs io-std net process rt-multi-thread signal";

const THREADS: &str = "starts threads, which WASI lacks";
const NO_SOCKETS: &str = "has no sockets for WASI";
const NO_OPENSSL: &str = "needs OpenSSL";
/// A crate, its versions that cannot work, the reason and the fix. `DIRECT` is the project's own
/// dependency that leads to it.
const OBSTACLES: [[&str; 4]; 12] = [
    ["actix-server", "*", THREADS, "use axum, or run the server outside Skep"],
    ["async-io", "*", THREADS, "use DIRECT with tokio, or replace it"],
    ["r2d2", "*", THREADS, "use deadpool or bb8 as the pool"],
    ["sqlx-sqlite", "*", THREADS, "use rusqlite, or sqlx with PostgreSQL or MySQL"],
    ["tokio-rusqlite", "*", THREADS, "call rusqlite in `spawn_blocking`"],
    ["openssl", "*", NO_OPENSSL, "select rustls or native-tls, or replace DIRECT"],
    ["openssl-sys", "*", NO_OPENSSL, "select rustls or native-tls, or replace DIRECT"],
    ["pq-sys", "*", "needs libpq", "use tokio-postgres, sqlx or diesel-async"],
    ["mysqlclient-sys", "*", "needs libmysqlclient", "use sqlx or diesel-async"],
    ["reqwest", "<0.13", NO_SOCKETS, "change Cargo.toml so that it leads to reqwest 0.13"],
    ["socket2", "<0.6", NO_SOCKETS, "run `cargo update`, or use a newer DIRECT"],
    ["tokio", "<1", NO_SOCKETS, "use a DIRECT that works with tokio 1"],
];

/// A crate that the program links.
pub(crate) struct Package {
    pub(crate) name: String,
    pub(crate) version: Version,
    features: BTreeSet<String>,
    /// The first of the project's own dependencies that leads to it.
    direct: String,
    /// It binds OpenSSL only for native-tls, whose edit leaves it without a use.
    pub(crate) is_unused: bool,
}

/// The edits of one crate.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Adapter {
    name: String,
    versions: [String; 2],
    #[serde(default)]
    skips_older: bool,
    #[serde(default)]
    skips_newer: bool,
    purpose: String,
    #[serde(default)]
    module: String,
    #[serde(default)]
    root: String,
    edits: Vec<Edit>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Edit {
    file: String,
    find: String,
    replace: String,
    #[serde(default)]
    is_repeated: bool,
}

/// The crates to edit, unless the build is plain.
pub(crate) type Adapted<'a> = Option<Vec<(&'a Package, &'a Adapter)>>;

pub(crate) fn adapters() -> Result<Vec<Adapter>> {
    let mut all: BTreeMap<String, Vec<Adapter>> =
        toml::from_str(EDITS).map_err(|error| Error::new(format!("invalid edits: {error}")))?;
    Ok(all.remove("crates").unwrap_or_default())
}

/// Reads lines such as `2|bytes v1.0.0|default,std (*)`, and keeps each crate once.
pub(crate) fn parse_tree(text: &str) -> Vec<Package> {
    let (mut all, mut path) = (Vec::<Package>::new(), Vec::new());
    for line in text.lines() {
        let Some((depth, rest)) = line.split_once('|') else { continue };
        let Some((package, features)) = rest.rsplit_once('|') else { continue };
        let mut words = package.split(' ');
        let name = words.next().unwrap_or_default();
        let version = words.next().and_then(|it| it.strip_prefix('v')?.parse().ok());
        let (Some(version), Ok(depth)) = (version, depth.parse::<usize>()) else { continue };
        path.truncate(depth);
        // The crate openssl is judged by its own users.
        let is_unused = is_among("openssl openssl-sys", name)
            && path.last().is_some_and(|user: &&str| is_among("native-tls openssl", user));
        path.push(name);
        let Some(direct) = path.get(1).map(|it| (*it).to_owned()) else { continue };
        let features = features.split([',', ' ']).map(str::to_owned).collect();
        let package = Package { name: name.into(), version, features, direct, is_unused };
        match all.iter().position(|it| it.name == name && it.version == package.version) {
            Some(at) if all[at].is_unused && !is_unused => all[at] = package,
            Some(_) => {}
            None => all.push(package),
        }
    }
    all
}

fn has_tokio_with(packages: &[Package], features: &str) -> bool {
    let mut all = packages.iter().filter(|it| it.name == "tokio").flat_map(|it| &it.features);
    all.any(|it| is_among(features, it))
}

/// Whether it was written for an operating system. async-io is the core of the other runtimes.
pub(crate) fn is_native(packages: &[Package]) -> bool {
    has_tokio_with(packages, NATIVE_FEATURES) || packages.iter().any(|it| it.name == "async-io")
}

/// `is_unstable` if the project's settings pass `--cfg tokio_unstable`.
pub(crate) fn decide<'a>(
    packages: &'a [Package],
    adapters: &'a [Adapter],
    is_unstable: bool,
) -> Result<Adapted<'a>> {
    if !is_native(packages) || (is_unstable && !has_tokio_with(packages, "rt-multi-thread")) {
        return Ok(None);
    }
    let adapter = |package: &Package| {
        let found = adapters.iter().find(|it| it.name == package.name);
        let found = found.filter(|it| !it.skips_newer || package.version <= it.version(1));
        found.filter(|it| !it.skips_older || package.version >= it.version(0))
    };
    let (mut reasons, mut fixes) = (Vec::new(), Vec::new());
    for package in packages.iter().filter(|it| !it.is_unused) {
        let Some((reason, fix)) = package.obstacle(adapter(package)) else { continue };
        reasons.push(format!("{package} {reason}"));
        let fix = fix.replace("DIRECT", &package.direct);
        if !fixes.contains(&fix) {
            fixes.push(fix);
        }
    }
    match (reasons.is_empty(), is_unstable) {
        (true, _) => Ok(Some(packages.iter().filter_map(|it| Some((it, adapter(it)?))).collect())),
        (false, true) => Ok(None),
        (false, false) => Err(Error::new(reasons.join("; ")).hint(fixes.join("; "))),
    }
}

/// The line that tells the user of the edits.
pub(crate) fn describe(adapted: &[(&Package, &Adapter)], packages: &[Package]) -> String {
    let parts = adapted.iter().map(|(Package { name, version, .. }, adapter)| {
        let doubt = if *version > adapter.version(1) { "; this version is untested" } else { "" };
        format!("{name} {version} ({}{doubt})", adapter.purpose)
    });
    let has_sqlite = packages.iter().any(|it| it.name == "libsqlite3-sys");
    let parts = Vec::from_iter(parts.chain(has_sqlite.then(|| "SQLite (locks)".to_owned())));
    format!("Adapting {} to WASI", parts.join(", "))
}

/// Whether a file of the project may be read at run time. A task has its own system directories.
pub(crate) fn is_data(path: &Path) -> bool {
    let is_code = path.extension().is_some_and(|it| it == "rs" || it == "wasm");
    let is_manifest = path.ends_with("Cargo.toml") || path.ends_with("Cargo.lock");
    let mut others = ".cargo target vendor dev proc run sys tmp".split(' ');
    !is_code && !is_manifest && !others.any(|it| path.starts_with(it))
}

/// Gives `.env` as a secret to the generated service of a server that reads it. No image has that file.
pub(crate) fn add_env_file(facts: &Facts, compose: &mut Value) {
    let manifest = facts.text(CARGO).unwrap_or_default();
    let is_own = facts.entry(Path::new(".env")).is_some_and(|it| it.link.is_none());
    let has_values = is_own && facts.text(".env").is_some_and(|it| !it.trim().is_empty());
    if has_values && manifest.contains("dotenv") && manifest.contains("tokio") {
        compose["secrets"]["dotenv"] = json!({ "file": ".env" });
        compose["services"][WEB]["secrets"] = json!([{ "source": "dotenv", "target": "/.env" }]);
    }
}

impl std::fmt::Display for Package {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { name, version, direct, .. } = self;
        write!(f, "{name} {version}")?;
        if name == direct || name == "tokio" { Ok(()) } else { write!(f, " (for {direct})") }
    }
}

impl Package {
    fn is(&self, requirement: &str) -> bool {
        VersionReq::parse(requirement).is_ok_and(|it| it.matches(&self.version))
    }

    /// Why it cannot work, and the fix.
    fn obstacle(&self, adapter: Option<&Adapter>) -> Option<(String, String)> {
        let Self { name, version, features, .. } = self;
        if let Some([.., reason, fix]) = OBSTACLES.iter().find(|it| it[0] == name && self.is(it[1]))
        {
            return Some(((*reason).to_owned(), (*fix).to_owned()));
        } else if name == "libsqlite3-sys" && !features.contains("bundled") {
            let fix = "run `cargo add libsqlite3-sys@VERSION --features bundled`";
            let fix = fix.replace("VERSION", &version.to_string());
            return Some(("needs the system's SQLite".to_owned(), fix));
        }
        let oldest = adapter.map(|it| it.version(0)).filter(|oldest| version < oldest)?;
        let is_compatible = VersionReq::parse(&version.to_string()).ok()?.matches(&oldest);
        let fix = match is_compatible {
            // A lock file of that age also has other crates that predate WASI 0.2.
            true => "run `cargo update`",
            false => "run `cargo update`, or use a newer DIRECT",
        };
        Some((format!("is older than {oldest}, the first that Skep adapts"), fix.to_owned()))
    }
}

impl Adapter {
    /// The oldest (0) or the newest (1) that is tested.
    fn version(&self, end: usize) -> Version {
        self.versions[end].parse().unwrap_or_else(|_| Version::new(0, 0, 0))
    }

    /// The new texts of the crate's files. `read` gives their present ones.
    pub(crate) fn apply(
        &self,
        version: &Version,
        read: &dyn Fn(&str) -> String,
    ) -> Result<BTreeMap<&str, String>> {
        let root = format!("{}\n#[allow(warnings)]\nmod skep;\n{}", read(ROOT), self.root);
        let module = MODULES.iter().find(|it| it.0 == self.module).map_or("", |it| it.1);
        let mut files = BTreeMap::from([(ROOT, root), ("src/skep.rs", module.to_owned())]);
        for Edit { file, find, replace, is_repeated } in &self.edits {
            let text = files.entry(file.as_str()).or_insert_with(|| read(file));
            let count = text.matches(find.as_str()).count();
            if count == 0 || (count > 1 && !is_repeated) {
                let (name, newest, find) = (&self.name, &self.versions[1], find.trim());
                return Err(Error::new(format!(
                    "an edit does not apply to {name} {version}: its {file} has `{find}` {count} times"
                ))
                .hint(format!(
                    "run `cargo update {name}@{version} --precise {newest}`, or upgrade Skep"
                )));
            }
            *text = text.replace(find.as_str(), replace);
        }
        Ok(files)
    }
}
