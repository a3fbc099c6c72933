//! Reads the daemon's `--config` file: YAML if its name ends in `.yaml` or `.yml`, otherwise TOML.

use std::io::Read;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use skep_daemon::reload::CONFIG_FILE_BYTES_MAX;

use super::Settings;
use crate::error::{CliError, CliResult};

pub(super) fn read<T: DeserializeOwned + Default>(path: &Path) -> CliResult<T> {
    let (mut bytes, file) = (Vec::new(), std::fs::File::open(path));
    let read = file.and_then(|file| file.take(CONFIG_FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|error| CliError::io("open", path, &error))? as u64 > CONFIG_FILE_BYTES_MAX {
        let message = format!("{} is larger than {CONFIG_FILE_BYTES_MAX} bytes", path.display());
        return Err(CliError::new(message).hint("--config takes a TOML or YAML file of settings"));
    }
    parse(path, &bytes)
}

/// The `data-root` in the file's content, even if other lines are invalid.
pub(super) fn data_root(path: &Path, bytes: &[u8]) -> Option<PathBuf> {
    let mut parts = std::iter::once(bytes).chain(bytes.split(|byte| *byte == b'\n'));
    parts.find_map(|part| parse::<Settings>(path, part).ok()?.data_root)
}

fn parse<T: DeserializeOwned + Default>(path: &Path, bytes: &[u8]) -> CliResult<T> {
    let invalid =
        |reason: &dyn std::fmt::Display| CliError::new(format!("{}: {reason}", path.display()));
    let text = skep_api::decode_text(bytes).map_err(|error| invalid(&error))?;
    let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
    let parsed = if extension == "yaml" || extension == "yml" {
        serde_yaml::from_str::<Option<T>>(&text)
            .map(Option::unwrap_or_default)
            .map_err(|error| invalid(&error))
    } else {
        // The error's own text quotes the line, which may hold a join token.
        toml::from_str(&text).map_err(|error| {
            let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
            invalid(&format!("line {}: {}", before.split('\n').count(), error.message()))
        })
    };
    parsed.map_err(|error| {
        let hint = hint(&text, &error.message);
        error.hint(hint)
    })
}

/// The likely fix for a parser's error in `text`.
fn hint(text: &str, error: &str) -> String {
    if let Some(line) = text.lines().position(|line| line.contains('\u{a0}')) {
        return format!("line {} has a non-breaking space; use a plain space", line + 1);
    }
    let unknown = error.split_once("unknown field `").and_then(|(_, rest)| rest.split_once('`'));
    match unknown.map(|(key, known)| (key.replace('_', "-").to_lowercase(), known)) {
        Some((key, known)) if known.contains(&format!("`{key}`")) => {
            format!("did you mean `{key}`?")
        }
        Some(_) => "keys are the names of the flags in `skep daemon --help`".to_owned(),
        None if error.contains("expected a sequence") => {
            "a repeatable flag takes a list: put its values in square brackets".to_owned()
        }
        None if error.contains("invalid type: string") && !error.contains("expected struct") => {
            "write a port, `true` or `false` without quotes".to_owned()
        }
        None if text.contains("```") => "remove the lines with ```".to_owned(),
        None if error.contains("address syntax") => {
            "`metrics-addr` takes an IP address and a port, such as 127.0.0.1:9323, and \
             `ingress-addr` only an IP address"
                .to_owned()
        }
        None => "write `data-root: /srv/skep` in a .yaml file; TOML needs quotes around text and \
                 addresses: `data-root = \"/srv/skep\"`"
            .to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(name: &str, bytes: &[u8]) -> CliResult<String> {
        parse::<Settings>(name.as_ref(), bytes).map(|settings| format!("{settings:?}"))
    }

    #[test]
    fn yaml_and_toml_give_the_same_settings() {
        let toml = settings("skep.conf", b"node-name = '007'\nallow-bind = ['/srv']").unwrap();
        let yaml = "\u{feff}node-name: 007\rallow-bind:\r\n  - /srv\n";
        let utf16: Vec<u8> = yaml.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(settings("skep.yaml", yaml.as_bytes()).unwrap(), toml);
        assert_eq!(settings("skep.YML", &utf16).unwrap(), toml);
        assert_eq!(settings("a.yml", b"# empty\n").unwrap(), settings("a.toml", b"").unwrap());
    }

    #[test]
    fn an_invalid_file_still_names_its_data_root() {
        for (name, text) in [("a.toml", "[\ndata-root = '/x'"), ("a.yaml", "data-root: /x\n[")] {
            assert_eq!(data_root(name.as_ref(), text.as_bytes()), Some("/x".into()), "{text}");
        }
    }

    #[test]
    fn errors_name_their_cause() {
        for (text, cause) in [
            ("data_root: /x", "unknown field `data_root`"),
            ("data_root: /x", "did you mean `data-root`?"),
            ("colour: red", "`skep daemon --help`"),
            ("host: unix:///x", "takes a list"),
            ("group: a\ngroup: b", "duplicate"),
            ("host:\n\u{a0} - x", "line 2 has a non-breaking space"),
        ] {
            let error = format!("{:?}", settings("a.yaml", text.as_bytes()).unwrap_err());
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn an_error_names_the_line_without_quoting_a_token() {
        for line in ["join_token = 'SWMTKN-1-x'", "join-token = SWMTKN-1-x"] {
            let error = settings("a.toml", format!("\n{line}").as_bytes()).unwrap_err().message;
            assert!(error.contains("line 2") && !error.contains("SWMTKN"), "{error}");
        }
    }

    #[test]
    fn a_toml_error_suggests_its_fix() {
        for (text, fix) in [
            ("join = 192.0.2.1:2377", "needs quotes"),
            ("http-port = '80'", "without quotes"),
            ("```toml\nhttp-port = 80\n```", "remove the lines"),
            ("host = 'unix:///x'", "takes a list"),
            ("metrics-addr = 'localhost:9323'", "an IP address and a port"),
            ("ingress-addr = '127.0.0.1:80'", "only an IP address"),
            ("join_token = 'x'", "did you mean `join-token`?"),
        ] {
            let hint = settings("a.toml", text.as_bytes()).unwrap_err().hint.unwrap();
            assert!(hint.contains(fix), "{text}: {hint}");
        }
    }
}
