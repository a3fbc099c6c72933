//! `service logs`, `stack logs` and `node logs`.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_api::{Id, Service, Task, Time, parse_long_duration};
use skep_wire::pb;

use crate::ago::now;
use crate::args::{LogFlags, Logs};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::{escape, out, queries};

/// Prints the log of a service or a task.
pub(crate) async fn run(
    client: &Client,
    Logs { flags: args, name }: &Logs,
    nodes: &[String],
) -> CliResult<()> {
    let mut names = Names::default();
    let mut request = request(args)?;
    let by_name = pb::ByName { name: name.clone() };
    match client.control().get_service(by_name.clone()).await {
        Ok(service) => request.services = vec![service.into_inner().id],
        Err(status) if status.code() == tonic::Code::NotFound => {
            let row = match client.control().get_task(by_name).await {
                Err(status) if status.code() == tonic::Code::NotFound => {
                    let error = CliError::new(format!("no such task or service: {name}"));
                    return Err(crate::habits::with_full_name(client, name, error).await);
                }
                task => task?.into_inner(),
            };
            request.tasks = row.task.iter().map(|task| task.id.clone()).collect();
            names.add(row, args)?;
        }
        Err(status) => return Err(status.into()),
    }
    stream(client, request, nodes, names, args).await
}

/// Prints the logs of the services with these IDs, from one stream.
pub(crate) async fn of_services(
    client: &Client,
    services: Vec<String>,
    nodes: &[String],
    args: &LogFlags,
) -> CliResult<()> {
    stream(client, pb::LogsRequest { services, ..request(args)? }, nodes, Names::default(), args)
        .await
}

/// Prints the log of a node's daemon.
pub(crate) async fn of_daemon(
    client: &Client,
    name: &str,
    lines: pb::LogsRequest,
) -> CliResult<()> {
    let (follows, node) = (lines.follow, queries::node(client, name).await?);
    let request = pb::RetainedLogsRequest { lines: Some(lines), nodes: vec![node.id.to_string()] };
    let mut stream = client.tasks().read_daemon_log(request).await?.into_inner();
    while let Some(message) = stream.message().await? {
        if let Some(warning) = message.warnings.into_iter().next() {
            return Err(CliError::new(warning));
        }
        for line in message.lines {
            out::line(&String::from_utf8_lossy(&line.text))?;
        }
    }
    if follows {
        return Err(CliError::new(format!("node {} has disconnected", node.description.hostname))
            .hint("run the command again when `skep node ls` shows it as ready"));
    }
    Ok(())
}

async fn stream(
    client: &Client,
    mut request: pb::LogsRequest,
    node_names: &[String],
    mut names: Names,
    args: &LogFlags,
) -> CliResult<()> {
    names.read(client, &request, args).await?;
    if request.tasks.is_empty() {
        request.tasks = names.prefixes.keys().cloned().collect();
    }
    let mut nodes = Vec::new();
    for name in node_names {
        nodes.push(queries::node(client, name).await?.id.to_string());
    }
    let retained = pb::RetainedLogsRequest { lines: Some(request.clone()), nodes };
    let mut stream = client.tasks().read_service_logs(retained).await?.into_inner();
    while let Some(message) = stream.message().await? {
        for warning in &message.warnings {
            out::note(warning);
        }
        if message.lines.iter().any(|line| !names.prefixes.contains_key(&line.task)) {
            names.read(client, &request, args).await?;
        }
        for line in message.lines {
            if !names.prefixes.contains_key(&line.task) {
                names.add_removed(client, &line, args).await;
            }
            print(&line, names.prefixes.get(&line.task), args)?;
        }
    }
    Ok(())
}

/// A request for the lines that the flags select, without its tasks or services.
pub(crate) fn request(args: &LogFlags) -> CliResult<pb::LogsRequest> {
    Ok(pb::LogsRequest { follow: args.follow, ..range(args.since.as_deref(), &args.tail)? })
}

/// A request for the lines that `--since` and `--tail` select.
pub(crate) fn range(since: Option<&str>, count: &str) -> CliResult<pb::LogsRequest> {
    Ok(pb::LogsRequest {
        stdout: true,
        stderr: true,
        since_ns: since.map(|text| moment(text, "--since")).transpose()?,
        tail: tail(count)?,
        ..Default::default()
    })
}

pub(crate) fn print(line: &pb::LogLine, name: Option<&String>, args: &LogFlags) -> CliResult<()> {
    let mut text = Vec::new();
    if args.timestamps {
        text.extend_from_slice(Time::from_nanos(line.at_ns).fixed_width().as_bytes());
        text.push(b' ');
    }
    if !args.raw {
        text.extend_from_slice(name.map_or(line.task.as_str(), String::as_str).as_bytes());
        text.extend_from_slice(b"    | ");
    }
    text.extend_from_slice(&line.text);
    text.push(b'\n');
    if line.stderr {
        use std::io::Write;
        return Ok(std::io::stderr().lock().write_all(&text)?);
    }
    out::raw(&text)
}

#[derive(Default)]
struct Names {
    /// The prefix of each task's lines, by task ID.
    prefixes: BTreeMap<String, String>,
    /// The names of the services and nodes of removed tasks, by ID.
    resolved: BTreeMap<String, String>,
}

impl Names {
    async fn read(
        &mut self,
        client: &Client,
        request: &pb::LogsRequest,
        args: &LogFlags,
    ) -> CliResult<()> {
        if request.services.is_empty() {
            return Ok(());
        }
        let tasks =
            pb::ListTasksRequest { services: request.services.clone(), ..Default::default() };
        for row in client.control().list_tasks(tasks).await?.into_inner().tasks {
            self.add(row, args)?;
        }
        Ok(())
    }

    fn add(&mut self, row: pb::TaskRow, args: &LogFlags) -> CliResult<()> {
        let task = Task::try_from(row.task.unwrap_or_default())?;
        let service = if args.no_resolve { task.service.to_string() } else { row.service_name };
        let node = match task.node {
            Some(node) if args.no_resolve => node.to_string(),
            _ => row.node_name,
        };
        let name = task.short_name(&service);
        self.prefixes.insert(task.id.to_string(), prefix(&name, task.id, &node, args));
        Ok(())
    }

    /// Names a task that managers no longer list. An ID stands for a name that cannot be read.
    async fn add_removed(&mut self, client: &Client, line: &pb::LogLine, args: &LogFlags) {
        let Ok(task) = line.task.parse() else { return };
        if !args.no_resolve && !self.resolved.contains_key(&line.service) {
            let found =
                client.control().get_service(pb::ByName { name: line.service.clone() }).await;
            let service = found.ok().and_then(|it| Service::try_from(it.into_inner()).ok());
            self.resolved.extend(service.map(|it| (line.service.clone(), it.spec.name.clone())));
        }
        if !args.no_resolve && !self.resolved.contains_key(&line.node) {
            let node = queries::node(client, &line.node).await.ok();
            self.resolved.extend(node.map(|it| (line.node.clone(), it.description.hostname)));
        }
        let [service, node] =
            [&line.service, &line.node].map(|id| self.resolved.get(id).unwrap_or(id));
        self.prefixes.insert(line.task.clone(), prefix(service, task, node, args));
    }
}

fn prefix(name: &str, task: Id<Task>, node: &str, args: &LogFlags) -> String {
    escape::field(&match (args.no_task_ids, args.no_trunc) {
        (true, _) => format!("{name}@{node}"),
        (false, true) => format!("{name}.{task}@{node}"),
        (false, false) => format!("{name}.{}@{node}", task.short()),
    })
}

fn tail(text: &str) -> CliResult<Option<u64>> {
    if text == "all" {
        return Ok(None);
    }
    text.parse().map(Some).map_err(|_| {
        CliError::new(format!("invalid value for --tail: {text}"))
            .hint("specify a number of lines, or `all`")
    })
}

/// Parses a flag's absolute or relative time into Unix nanoseconds.
pub(crate) fn moment(text: &str, flag: &str) -> CliResult<u64> {
    if let Some(time) = Time::parse_rfc3339(text) {
        return Ok(time.as_nanos());
    }
    // As in Docker, `0` is the year 1970 and not a duration.
    if let Some(duration) = parse_long_duration(text).ok().filter(|_| text != "0") {
        let now = Duration::from_nanos(now().as_nanos());
        return Ok(now.saturating_sub(duration).as_nanos() as u64);
    }
    Time::parse_unix(text).map(Time::as_nanos).ok_or_else(|| {
        CliError::new(format!("invalid value for {flag}: {text}"))
            .hint("use RFC 3339 (2026-01-02T15:04:05Z), seconds since 1970, or a duration in s, m, h or d (10m)")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_are_read_in_all_forms() {
        let read = |text| moment(text, "--since");
        assert_eq!(read("1970-01-01T00:00:01.5Z").ok(), Some(1_500_000_000));
        assert_eq!(read("12.25").ok(), Some(12_250_000_000));
        assert!(read("10m").is_ok_and(|ns| ns > 0));
        assert!((read("49h").ok()..read("47h").ok()).contains(&read("2d").ok()));
        assert_eq!(read("0").ok(), Some(0));
        assert!(read("soon").is_err());
    }
}
