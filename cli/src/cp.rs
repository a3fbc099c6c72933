//! `skep cp`: copies files and directories to and from a task.

mod remote;

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use futures_util::StreamExt;
use skep_wire::pb;

use crate::archive::{self, local};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::interrupt::until_interrupted;
use crate::{args, flags, out, output_file, queries, transfer};

/// One side of a copy.
#[derive(Debug, PartialEq, Eq)]
enum Side<'a> {
    Here(&'a str),
    Task { task: &'a str, path: &'a str },
}

impl<'a> Side<'a> {
    /// As in Docker's client, text that starts like a path is local, even with colons.
    fn read(text: &'a str) -> Self {
        let is_path = text.starts_with(['/', '.']);
        match text.split_once(':') {
            Some((task, path)) if !is_path && !task.is_empty() => Self::Task { task, path },
            _ => Self::Here(text),
        }
    }
}

pub(crate) async fn run(client: &Client, args: &args::Cp) -> CliResult<()> {
    match (Side::read(&args.from), Side::read(&args.to)) {
        (Side::Here(file), Side::Task { task, path }) => put(client, file, task, path).await,
        (Side::Task { task, path }, Side::Here(file)) => get(client, task, path, file).await,
        (Side::Here(_), Side::Here(_)) => Err(CliError::new("neither path is in a task")
            .hint("write one path as TASK:/PATH: `skep cp app.db web.1:/data/app.db`")),
        _ => Err(CliError::new("copying between tasks is not supported")
            .hint("copy to a local path first: `skep cp web.1:/data/x x`")),
    }
}

async fn put(client: &Client, file: &str, task: &str, path: &str) -> CliResult<()> {
    let (task, elsewhere) = find(client, task).await?;
    if let Some(refusal) = elsewhere {
        if file != "-" && Path::new(file).is_dir() {
            return Err(refusal);
        }
        let to = (path, name_of(file).unwrap_or_default());
        return Box::pin(remote::put(client, &task, to, open(file)?)).await;
    }
    let into_directory = is_directory(client, &task, path).await?;
    if file == "-" && into_directory {
        return archive::import(client, location(&task, path), file.into()).await;
    }
    if file != "-" && Path::new(file).is_dir() {
        let path = match directory_name(file).filter(|_| into_directory) {
            Some(name) => format!("{path}/{name}"),
            None => path.to_owned(),
        };
        return archive::import_directory(client, location(&task, &path), file.into()).await;
    }
    let mut source = open(file)?;
    let path = match into_directory || path.ends_with('/') {
        true => format!("{}/{}", path.trim_end_matches('/'), name_of(file)?),
        false => path.to_owned(),
    };
    let first = pb::PutFileRequest { task, path, data: Vec::new() };
    let (mut node, file) = (client.node(), file.to_owned());
    let named = move |error: io::Error| {
        io::Error::new(error.kind(), format!("read {file}: {}", flags::os_text(&error)))
    };
    let sent = transfer::upload(
        move |output| io::copy(&mut source, output).map(drop).map_err(named),
        |pieces| async move {
            let rest = pieces.map(|data| pb::PutFileRequest { data, ..Default::default() });
            node.put_file(futures_util::stream::iter([first]).chain(rest)).await
        },
    );
    Box::pin(sent).await.map(drop)
}

async fn get(client: &Client, task: &str, path: &str, file: &str) -> CliResult<()> {
    let (task, elsewhere) = find(client, task).await?;
    if let Some(refusal) = elsewhere {
        let copied = Box::pin(get_elsewhere(client, &task, path, file)).await;
        if copied.is_err() && Box::pin(remote::is_directory(client, &task, path)).await {
            return Err(refusal);
        }
        return copied;
    }
    if is_directory(client, &task, path).await? {
        let (from, mut to) = (location(&task, path), PathBuf::from(file));
        if file == "-" {
            let request = pb::ExportArchiveRequest { location: Some(from), ..Default::default() };
            return archive::export(client, request, to).await;
        }
        if to.is_dir() {
            to.extend(directory_name(path));
        }
        if to.exists() && !to.is_dir() {
            return Err(CliError::new(format!(
                "cannot copy a directory to the file {}",
                to.display()
            )));
        }
        return until_interrupted(Box::pin(archive::export_directory(client, from, to))).await;
    }
    let request = pb::GetFileRequest { task, path: path.to_owned() };
    let mut chunks = client.node().get_file(request).await?.into_inner();
    if file == "-" {
        while let Some(chunk) = chunks.message().await? {
            out::raw(&chunk.data)?;
        }
        return Ok(output_file::sync_stdout()?);
    }
    let mut to = PathBuf::from(file);
    if to.is_dir() {
        to.push(name_of(path)?);
    }
    let mut output = local::Destination::open(&to).map_err(|it| CliError::io("open", &to, &it))?;
    let is_staged = output.is_staged();
    let written = Box::pin(async move {
        let failed = |error: io::Error| CliError::io("write", &to, &error);
        while let Some(chunk) = chunks.message().await? {
            output.file.write_all(&chunk.data).map_err(failed)?;
        }
        output.finish().map_err(failed)
    });
    // A write to a pipe may block, and must not delay a signal.
    if is_staged { until_interrupted(written).await } else { written.await }
}

async fn get_elsewhere(client: &Client, task: &str, path: &str, file: &str) -> CliResult<()> {
    if file == "-" {
        remote::get(client, task, path, io::stdout()).await?;
        io::stdout().flush().map_err(|it| CliError::io("write", "/dev/stdout".as_ref(), &it))?;
        return Ok(output_file::sync_stdout()?);
    }
    let mut to = PathBuf::from(file);
    if to.is_dir() {
        to.push(name_of(path)?);
    }
    let mut output = local::Destination::open(&to).map_err(|it| CliError::io("open", &to, &it))?;
    let is_staged = output.is_staged();
    let written = Box::pin(async move {
        remote::get(client, task, path, &mut output.file).await?;
        output.finish().map_err(|it| CliError::io("write", &to, &it))
    });
    if is_staged { until_interrupted(written).await } else { written.await }
}

fn open(file: &str) -> CliResult<Box<dyn Read + Send>> {
    Ok(match file {
        "-" => Box::new(io::stdin()),
        file => Box::new(File::open(file).map_err(|it| CliError::io("open", file.as_ref(), &it))?),
    })
}

fn location(task: &str, path: &str) -> pb::ArchiveLocation {
    pb::ArchiveLocation { task: task.to_owned(), path: path.to_owned(), ..Default::default() }
}

async fn is_directory(client: &Client, task: &str, path: &str) -> CliResult<bool> {
    Ok(client.node().stat(location(task, path)).await?.into_inner().is_directory)
}

/// The name of a directory's copy inside an existing directory. `DIR/.` copies only the contents.
fn directory_name(path: &str) -> Option<&str> {
    path.trim_end_matches('/').rsplit('/').next().filter(|name| !["", ".", ".."].contains(name))
}

/// The ID of a task. If it runs on another node, also the error for copying a directory.
async fn find(client: &Client, name: &str) -> CliResult<(String, Option<CliError>)> {
    let mut found = client.control().get_task(pb::ByName { name: name.to_owned() }).await;
    if found.as_ref().is_err_and(|status| status.code() == tonic::Code::NotFound)
        && let Ok(service) = Box::pin(crate::run::standalone::find(client, name)).await
    {
        let tasks = Box::pin(queries::tasks_of(client, &service.spec.name)).await?;
        if let Some(task) = skep_api::standalone::current(&tasks) {
            found = client.control().get_task(pb::ByName { name: task.id.to_string() }).await;
        }
    }
    let row = match found {
        Ok(row) => row.into_inner(),
        // A worker knows its tasks by their ids alone.
        Err(status) if status.code() == tonic::Code::Unavailable => {
            return Ok((name.to_owned(), None));
        }
        Err(status) => return Err(status.into()),
    };
    let task = row.task.unwrap_or_default();
    let asked = client.node_control().info(pb::InfoRequest {}).await?.into_inner();
    if task.node.is_some() && task.node != asked.node_id {
        let (node, here) = (row.node_name, asked.node_name);
        let message = format!(
            "task {name} runs on node {node}, not on {here}, so only single files can be copied"
        );
        let hint =
            format!("for a directory, connect to {node} with `-H` and use the task ID {}", task.id);
        return Ok((task.id, Some(CliError::new(message).hint(hint))));
    }
    Ok((task.id, None))
}

fn name_of(path: &str) -> CliResult<&str> {
    let name = Path::new(path).file_name().and_then(|name| name.to_str());
    name.filter(|_| path != "-").ok_or_else(|| {
        CliError::new(format!("cannot derive a file name from `{path}`"))
            .hint("add a file name to the destination")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_is_distinguished_from_a_file() {
        let task = |task, path| Side::Task { task, path };
        for (text, side) in [
            ("web.1:/data/x", task("web.1", "/data/x")),
            ("web.1:", task("web.1", "")),
            ("x", Side::Here("x")),
            ("-", Side::Here("-")),
            ("./a:b", Side::Here("./a:b")),
            ("/a:b", Side::Here("/a:b")),
            (":/x", Side::Here(":/x")),
        ] {
            assert_eq!(Side::read(text), side, "{text}");
        }
    }
}
