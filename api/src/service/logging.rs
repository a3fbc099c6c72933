//! Log drivers, as set by `--log-driver` and `--log-opt`.
//!
//! Names and options are Docker's. Swarm stores any value and lets each task fail on its node; Skep
//! rejects a service that no node could run.

use std::collections::BTreeMap;

use crate::{Bytes, Error, LogDriver, Result};

/// The most files per task: each rotation lists them all.
const FILES_MAX: u32 = 1000;

/// Every driver with its options.
const DRIVERS: &[(&str, &[&str])] = &[
    ("json-file", &FILE_OPTIONS),
    ("local", &FILE_OPTIONS),
    ("journald", &["tag"]),
    ("otlp", &[]),
    ("none", &[]),
];
const FILE_OPTIONS: [&str; 3] = ["max-size", "max-file", "compress"];

/// The destination of a task's logs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogGrant {
    /// To files of its node.
    Files(LogFiles),
    /// To the journal of its node, and to the files that `skep service logs` reads.
    Journald {
        /// Their identifier in the journal.
        tag: String,
    },
    /// To its node's OpenTelemetry collector, and to the files.
    Otlp,
    /// Nowhere.
    Nowhere,
}

impl Default for LogGrant {
    fn default() -> Self {
        Self::Files(LogFiles::default())
    }
}

/// Log retention of a task; unset fields use the node's defaults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LogFiles {
    /// The size of one file.
    pub size: Option<Bytes>,
    /// The number of files.
    pub count: Option<u32>,
}

impl LogDriver {
    /// Resolves the driver. An empty name means the default, as in Docker. So does `skep`, which
    /// Docker's API advertises.
    pub fn resolve(&self) -> Result<LogGrant> {
        let name = match self.name.as_str() {
            "" | "skep" => "json-file",
            name => name,
        };
        let Some((_, known)) = DRIVERS.iter().find(|(driver, _)| *driver == name) else {
            let drivers = listed(DRIVERS.iter().map(|(driver, _)| *driver));
            return Err(Error::invalid(format!("log driver `{name}` is not known"))
                .in_setting("logging")
                .hint(format!("log drivers are {drivers}")));
        };
        if let Some(option) = self.options.keys().find(|option| !known.contains(&option.as_str())) {
            let text = format!("log driver `{name}` has no option `{option}`");
            return Err(Error::invalid(text).in_setting("logging").hint(match known {
                [] => "this driver has no options".to_owned(),
                known => format!("its options are {}", listed(known.iter().copied())),
            }));
        }
        Ok(match name {
            "journald" => {
                let tag = self.options.get("tag").filter(|tag| !tag.is_empty());
                LogGrant::Journald { tag: tag.map_or("{{.Task.Name}}", String::as_str).to_owned() }
            }
            "otlp" => LogGrant::Otlp,
            "none" => LogGrant::Nowhere,
            _ => LogGrant::Files(files(&self.options)?),
        })
    }
}

fn files(options: &BTreeMap<String, String>) -> Result<LogFiles> {
    let size = options.get("max-size").map(|text| match text.parse() {
        Ok(Bytes(0)) | Err(_) => Err(Error::invalid(format!(
            "log option `max-size` must be a size above 0, got `{text}`"
        ))
        .hint("write sizes as 512k, 10m or 1g")),
        Ok(size) => Ok(size),
    });
    let count = options.get("max-file").map(|text| {
        let count = text.parse().ok().filter(|count| (1..=FILES_MAX).contains(count));
        count.ok_or_else(|| {
            let rule = format!("must be between 1 and {FILES_MAX}");
            Error::invalid(format!("log option `max-file` {rule}, got `{text}`"))
        })
    });
    // The limits hold without it: files are kept as they were written.
    if let Some(text) = options.get("compress").filter(|text| text.parse::<bool>().is_err()) {
        let text = format!("log option `compress` must be true or false, got `{text}`");
        return Err(Error::invalid(text));
    }
    Ok(LogFiles { size: size.transpose()?, count: count.transpose()? })
}

fn listed<'a>(names: impl Iterator<Item = &'a str>) -> String {
    names.map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(name: &str, options: &[(&str, &str)]) -> Result<LogGrant> {
        let options = options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        LogDriver { name: name.to_owned(), options: options.collect() }.resolve()
    }

    #[test]
    fn drivers_and_options_mean_what_they_do_in_docker() {
        let files = |size, count| Ok(LogGrant::Files(LogFiles { size, count }));
        let options = [("max-size", "10m"), ("max-file", "3"), ("compress", "true")];
        assert_eq!(resolve("json-file", &options), files(Some(Bytes::mib(10)), Some(3)));
        assert_eq!(resolve("local", &[("max-file", "1")]), files(None, Some(1)));
        assert_eq!(resolve("", &[("max-size", "1k")]), files(Some(Bytes::kib(1)), None));
        assert_eq!(resolve("skep", &options), resolve("", &options));
        assert_eq!(resolve("none", &[]), Ok(LogGrant::Nowhere));
        assert_eq!(resolve("otlp", &[]), Ok(LogGrant::Otlp));
        let tagged = |tag: &str| Ok(LogGrant::Journald { tag: tag.to_owned() });
        assert_eq!(resolve("journald", &[("tag", "shop")]), tagged("shop"));
        assert_eq!(resolve("journald", &[]), tagged("{{.Task.Name}}"));
    }

    #[test]
    fn unknown_values_are_refused_with_the_known_ones() {
        let refused = |name, options: &[_]| {
            let error = resolve(name, options).expect_err("refused");
            format!("{} ({})", error.message, error.hint.unwrap_or_default())
        };
        assert_eq!(
            refused("gelf", &[("gelf-address", "udp://logs")]),
            "log driver `gelf` is not known \
             (log drivers are `json-file`, `local`, `journald`, `otlp`, `none`)"
        );
        assert_eq!(
            refused("json-file", &[("max-sice", "1m")]),
            "log driver `json-file` has no option `max-sice` \
             (its options are `max-size`, `max-file`, `compress`)"
        );
        assert_eq!(
            refused("none", &[("tag", "x")]),
            "log driver `none` has no option `tag` (this driver has no options)"
        );
        for (option, value) in [
            ("max-size", "0"),
            ("max-size", "-1"),
            ("max-size", "much"),
            ("max-file", "0"),
            ("max-file", "1001"),
            ("compress", "yes"),
        ] {
            let text = refused("json-file", &[(option, value)]);
            assert!(text.contains(option) && text.contains(value), "{text}");
        }
    }
}
