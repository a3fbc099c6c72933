//! The numbered behaviours of Docker's client (semantics part 14), and the safety of its output.

use anyhow::{Result, ensure};
use skep_tests::{Daemon, Finished, wait_for};

use crate::stack::{deploy, ends};

/// Runs the client with the words of `line`.
pub(crate) fn run(daemon: &Daemon, line: &str) -> Result<Finished> {
    daemon.skep(&line.split(' ').collect::<Vec<_>>())
}

/// The output of a command that must succeed.
pub(crate) fn output(daemon: &Daemon, line: &str) -> Result<String> {
    run(daemon, line)?.ok()
}

/// A swarm with the images `web:1`, a server, and `exit:1`, which exits with its argument.
pub(crate) fn swarm() -> Result<Daemon> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("hello-http", "web:1")?;
    daemon.load("exit-code", "exit:1")?;
    Ok(daemon)
}

#[test]
fn a_password_or_a_settings_file_beyond_its_limit_is_refused() -> Result<()> {
    let daemon = Daemon::start()?;
    let login = ["login", "-u", "ann", "--password-stdin", "registry.test"];
    let refusal = daemon.skep_input(&login, &[b'x'; 65_537])?.refused()?;
    ensure!(refusal.contains("longer than 65536 bytes"), "{refusal}");
    let refusal = run(&daemon, "daemon --validate --config /dev/zero")?.refused()?;
    ensure!(refusal.contains("/dev/zero is larger than 1048576 bytes"), "{refusal}");
    Ok(())
}

/// Unlike Docker's client, `stack deploy` finds `compose.yaml` without `--compose-file`.
#[test]
fn behaviour_184_and_186_stacks_are_pruned_and_listed_in_natural_order() -> Result<()> {
    let daemon = swarm()?;
    let one = "services:\n  a: &idle {image: 'web:1', deploy: {replicas: 0}}";
    for stack in ["s10", "s2"] {
        deploy(&daemon, &format!("{one}\n  b: *idle"), &["-d", stack])?.ok()?;
    }
    deploy(&daemon, one, &["-d", "s10"])?.ok()?;
    ends(&deploy(&daemon, one, &["-d", "--prune", "s2"])?, 0, "Removing service s2_b\n")?;
    assert_eq!(output(&daemon, "stack ls")?, "NAME      SERVICES\ns2        1\ns10       2\n");
    ends(&run(&daemon, "stack ls --format json")?, 0, r#"{"Name":"s2","Services":"1"}"#)?;
    ends(&deploy(&daemon, one, &[" "])?, 1, "invalid stack name: \" \"")?;
    ends(&deploy(&daemon, one, &["s", "extra"])?, 125, "extra")
}

#[test]
fn behaviour_185_stack_rm_goes_in_order_and_continues_after_a_failure() -> Result<()> {
    let daemon = swarm()?;
    let file = "services: {a: {image: 'web:1', secrets: [k], configs: [c], deploy: {replicas: 0}}}\n\
                secrets: {k: {file: compose.yaml}}\nconfigs: {c: {file: compose.yaml}}";
    for stack in ["used", "s"] {
        deploy(&daemon, file, &["-d", stack])?.ok()?;
    }
    output(&daemon, "service create -d --replicas 0 --secret used_k web:1")?;
    let removed = run(&daemon, "stack rm none used s")?;
    ends(&removed, 1, "Nothing found in stack: none")?;
    ends(&removed, 1, "failed to remove some resources from stack: used")?;
    let order = ["service s_a", "secret s_k", "config s_c", "network s_default"];
    assert_eq!(removed.stdout, order.map(|what| format!("Removing {what}\n")).concat());
    Ok(())
}

/// Log prefixes have no colours.
#[test]
fn behaviour_187_and_193_tasks_and_logs_are_named_as_the_flags_say() -> Result<()> {
    let daemon = swarm()?;
    let file = "services: {a: {image: 'exit:1', deploy: {mode: replicated-job}}}";
    for stack in ["other", "s"] {
        deploy(&daemon, file, &[stack])?.ok()?;
    }
    let value = |line: &str| output(&daemon, line).map(|text| text.trim().to_owned());
    let service = value("service inspect -f {{.ID}} s_a")?;
    let task = value("stack ps -q --no-trunc s")?;
    let (name, node) = (value("stack ps --format {{.Name}} s")?, value("node ls -q")?);
    let host = value("stack ps --format {{.Node}} s")?;
    assert_eq!(value("stack ps --no-resolve --format {{.Node}} s")?, node);
    assert_eq!(value("stack services -q s")?, service[..12]);
    ends(&run(&daemon, "stack services -f name=other s")?, 0, "Nothing found in stack: s")?;
    ends(&run(&daemon, "stack ps -f name=other s")?, 1, "nothing found in stack: s")?;

    let line = "standard output before the end";
    wait_for("the log", || value("service logs --raw s_a"), |log| log == line)?;
    for (flags, prefix) in [
        ("", format!("{name}.{}@{host}", &task[..12])),
        (" --no-trunc", format!("{name}.{task}@{host}")),
        (" --no-task-ids", format!("{name}@{host}")),
        (" --no-task-ids --no-resolve", format!("{}@{node}", name.replace("s_a", &service))),
    ] {
        assert_eq!(value(&format!("service logs{flags} s_a"))?, format!("{prefix}    | {line}"));
    }
    deploy(&daemon, "services: {loop: {image: 'exit:1'}}", &["-d", "s"])?.ok()?;
    wait_for("an older task", || value("stack ps s"), |table| table.contains(" \\_ s_loop.1"))?;
    Ok(())
}

#[test]
fn behaviour_189_scale_changes_what_it_can_and_reports_the_rest() -> Result<()> {
    let daemon = swarm()?;
    output(&daemon, "service create -d --name g --mode global web:1")?;
    output(&daemon, "service create -d --name r web:1")?;
    let scaled = run(&daemon, "service scale -d g=2 gone=1 r=0")?;
    assert_eq!(scaled.stdout, "r scaled to 0\n");
    ends(&scaled, 1, "g: scale can only be used with replicated or replicated-job mode\ngone: ")?;
    ends(&run(&daemon, "service scale r")?, 1, "invalid scale specifier 'r'")
}

/// There are no secret drivers.
#[test]
fn behaviour_192_secrets_and_configs_are_created_inspected_and_listed() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let file = daemon.dir().join("content");
    std::fs::write(&file, "from a file")?;
    for kind in ["secret", "config"] {
        daemon.skep(&[kind, "create", "n10", &file.to_string_lossy()])?.ok()?;
        daemon.skep_input(&[kind, "create", "-l", "a=b", "n2", "-"], b"piped")?.ok()?;
        let of_kind = |line: &str| output(&daemon, &format!("{kind} {line}"));
        assert_eq!(of_kind("ls --format {{.Name}}")?, "n2\nn10\n");
        assert_eq!(of_kind("ls --format {{.Name}} -f label=a=b")?, "n2\n");
        assert_eq!(of_kind("inspect -f {{.Spec.Labels.a}} n2")?, "b\n");
        let pretty = of_kind("inspect --pretty n2 n10")?;
        for content in ["piped", "from a file"] {
            assert_eq!(pretty.contains(content), kind == "config", "{pretty}");
        }
    }
    Ok(())
}

#[test]
fn control_characters_are_escaped_for_people_and_exact_for_programs() -> Result<()> {
    let daemon = swarm()?;
    let text = "\x1b[2J\u{9b}\r\nFORGED";
    let flags = format!("-l l={text} --container-label c={text} -e E={text}");
    output(&daemon, &format!("service create --name a --update-monitor 1ms {flags} web:1"))?;
    let label = format!("l={text}");
    daemon.skep_input(&["config", "create", "-l", &label, "c", "-"], b"\x1b[2J")?.ok()?;
    let rejected =
        "service create --name b --restart-condition none --mount src=v\x1b[2J,dst=/d web:1";
    for finished in [
        run(&daemon, rejected)?,
        run(&daemon, "service ps --no-trunc b")?,
        run(&daemon, "service inspect --pretty a")?,
        run(&daemon, "service inspect a")?,
        run(&daemon, "config inspect --pretty c")?,
        daemon.skep(&["config", "ls", "--format", "table {{.Name}}\t{{.Labels}}"])?,
        run(&daemon, "events --since 1h --until 0s")?,
    ] {
        let shown = finished.stdout + &finished.stderr;
        let is_raw = shown.contains(['\x1b', '\u{9b}', '\r']) || shown.contains("\nFORGED");
        ensure!(shown.contains("\\u001b[2J") && !is_raw, "{shown:?}");
    }
    assert_eq!(output(&daemon, "service inspect -f {{.Spec.Labels.l}} a")?, format!("{text}\n"));
    Ok(())
}
