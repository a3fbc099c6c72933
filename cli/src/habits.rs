//! Hints for commands, flags and names that users know from `docker run` and `docker compose`.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use skep_wire::pb;

use crate::client::Client;
use crate::error::CliError;
use crate::{out, warnings};

const COMMANDS: &[(&str, &str)] = &[
    ("compose", "use `skep up` to develop, and `skep stack deploy` to deploy"),
    ("deploy", "use `skep stack deploy`"),
    ("restart", "use `skep service restart`"),
];

/// Flags that `service create` spells differently.
const SERVICE_FLAGS: &[(&[&str], &str)] = &[
    (&["-v", "--volume"], "a service takes `--mount type=volume,source=NAME,target=/PATH`"),
    (&["--port"], "publish a port with `--publish 8080:80`"),
    (&["--restart"], "a service takes `--restart-condition any`, `on-failure` or `none`"),
    (&["-m", "--memory"], "a service takes `--limit-memory 128M`"),
    (&["--cpus"], "a service takes `--limit-cpu 0.5`"),
];

/// An error to show instead of clap's, if the user typed something that Docker has elsewhere.
pub(crate) fn explain(error: &clap::Error) -> Option<CliError> {
    let text = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.as_str()),
        _ => None,
    };
    let usage = error.get(ContextKind::Usage)?.to_string();
    match error.kind() {
        ErrorKind::InvalidSubcommand if usage.contains("skep [OPTIONS] <COMMAND>") => {
            let name = text(ContextKind::InvalidSubcommand)?;
            let (_, hint) = COMMANDS.iter().find(|(known, _)| *known == name)?;
            Some(CliError::new(format!("error: unrecognized subcommand '{name}'")).hint(*hint))
        }
        ErrorKind::UnknownArgument if usage.contains(" service create ") => {
            let flag = text(ContextKind::InvalidArg)?;
            let (_, hint) = SERVICE_FLAGS.iter().find(|(known, _)| known.contains(&flag))?;
            let message = format!("error: unexpected argument '{flag}' found");
            Some(CliError::new(message).hint(*hint).code(125))
        }
        _ => None,
    }
}

/// Warns if the arguments after the image begin with what looks like a flag of the service.
pub(crate) fn note_late_flag(args: &[String]) {
    let is_port =
        |text: &str| text.contains(':') && text.chars().all(|c| c.is_ascii_digit() || c == ':');
    if let [flag, value, ..] = args
        && (["--publish", "--replicas", "--secret", "--mount"].contains(&flag.as_str())
            || (flag == "-p" && is_port(value)))
    {
        out::warn(warnings::flag_after_image(flag));
    }
}

/// Adds a hint to the `error` that no service is called `name`, if one is within its stack.
pub(crate) async fn with_full_name(client: &Client, name: &str, error: CliError) -> CliError {
    match full_name(client, name).await {
        Some(full) => {
            error.hint(format!("a stack's services have its prefix: did you mean `{full}`?"))
        }
        None => error,
    }
}

/// The full name of a service that is called `name` within its stack.
pub(crate) async fn full_name(client: &Client, name: &str) -> Option<String> {
    let listed = client.control().list_services(pb::ListRequest::default()).await;
    let rows = listed.map(|listed| listed.into_inner().services).unwrap_or_default();
    let suffix = format!("_{name}");
    let mut names = rows.into_iter().filter_map(|row| Some(row.service?.spec?.name));
    names.find(|full| full.ends_with(&suffix))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn dockers_other_spellings_get_a_hint() {
        let hint = |line: &str| {
            let Err(error) = Cli::try_parse_from(line.split(' ')) else { panic!("{line}") };
            explain(&error).and_then(|error| error.hint).unwrap_or_default()
        };
        assert!(hint("skep compose up").contains("skep up"));
        assert!(hint("skep restart web").contains("skep service restart"));
        assert!(hint("skep service create -v data:/data web:1").contains("--mount"));
        assert_eq!(hint("skep service ls --port"), "");
        assert_eq!(hint("skep node deploy"), "");
    }
}
