//! Copies one file through the shell of a task that runs on another node than the connected one.

use std::io::{self, Read, Write};

use futures_util::{TryFutureExt, stream};
use skep_wire::pb;
use skep_wire::task_stream::{INPUT_BYTES_MAX, TaskStream};
use tokio::sync::mpsc;

use crate::client::Client;
use crate::error::{CliError, CliResult};

/// Writes standard input to the path `$1`, or to the name `$2` in that directory. An incomplete file
/// replaces nothing, unless the path is a link. An interrupted copy cannot remove its part, so the next one does.
const PUT: &str = r#"to=$1; if test -d "$to"; then to=$to/${2:?name a file, not a directory}; fi
if readlink -- "$to" >/dev/null; then cat >"$to"; exit; fi
rm -f -- "$to".skep-cp-*; part=$to.skep-cp-$RANDOM$RANDOM
if test -f "$to"; then : >"$part" && chmod "$(stat -c %a -- "$to")" "$part" 2>/dev/null; fi
if cat >"$part" && mv -- "$part" "$to"; then exit; fi; rm -f -- "$part"; exit 1"#;
/// More than any message of the shell. The task decides what it writes there.
const ERROR_BYTES_MAX: usize = 4096;

pub(super) async fn put(
    client: &Client,
    task: &str,
    (path, name): (&str, &str),
    source: impl Read,
) -> CliResult<()> {
    run(client, task, &["sh", "-c", PUT, "cp", path, name], source, io::sink()).await
}

pub(super) async fn get(client: &Client, task: &str, path: &str, to: impl Write) -> CliResult<()> {
    run(client, task, &["cat", "--", path], io::empty(), to).await
}

pub(super) async fn is_directory(client: &Client, task: &str, path: &str) -> bool {
    run(client, task, &["test", "-d", path], io::empty(), io::sink()).await.is_ok()
}

async fn run(
    client: &Client,
    task: &str,
    args: &[&str],
    mut input: impl Read,
    mut output: impl Write,
) -> CliResult<()> {
    let (mut start, mut command) = (pb::TaskStreamStart::default(), pb::TaskCommand::default());
    command.args = Vec::from_iter(args.iter().map(|word| (*word).to_owned()));
    command.dir = "/".to_owned();
    (start.target, start.command) = (task.to_owned(), Some(command));
    let open = async |_| TaskStream::open(client.tasks(), start.clone()).await;
    let opened = Box::pin(crate::shell::supplied(client, open)).await?;
    // An empty piece ends the input.
    let pieces = stream::repeat_with(move || -> io::Result<Vec<u8>> {
        let mut piece = vec![0; INPUT_BYTES_MAX];
        let size = input.read(&mut piece)?;
        piece.truncate(size);
        Ok(piece)
    });
    let (texts, mut received) = mpsc::channel::<pb::CommandText>(1);
    let saving = async {
        let mut errors = Vec::<u8>::new();
        while let Some(text) = received.recv().await {
            if text.stderr {
                errors.extend(text.data);
                errors.truncate(ERROR_BYTES_MAX);
            } else if let Err(error) = output.write_all(&text.data) {
                return Err(CliError::new(format!("cannot write the copy: {error}")));
            }
        }
        Ok(errors)
    };
    let relayed = Box::pin(opened.relay(pieces, texts)).map_err(CliError::from);
    let (end, errors) = tokio::try_join!(relayed, saving)?;
    if end.exit_code == 0 {
        return Ok(());
    }
    let cause = format!("{} {}", String::from_utf8_lossy(&errors), end.reason);
    let cause = cause.trim().replace(char::is_control, " ");
    Err(CliError::new(format!("cannot copy the file: {cause}")))
}
