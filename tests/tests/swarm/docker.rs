//! Docker's own client drives a swarm of three nodes, in the words of Docker's own walk-through.
//!
//! `docker.txt` has the commands and Docker's output, from top to bottom:
//!
//! line | meaning
//! --- | ---
//! `# text` | for the reader; what stands right above a step with a departure is its reason
//! `load GUEST TAG` | puts a guest into the store of the node that is spoken to
//! `file NAME` | a file for the commands, its lines after `| `
//! `on NODE` | which node the commands below speak to
//! `$ command` | runs a line of shell once, with `docker` set up for that node
//! `$? command` | runs it until it says and does what is expected
//! `-| text` | a line of Docker's that is not there here: a departure
//! `+| text` | a line that is there instead
//! `= CODE` | ends a step: the exit code
//!
//! Both streams are merged, as on a terminal. IDs, times, tokens and timing-dependent progress are
//! masked; the uninformative `rpc error: code = … desc = ` is removed from Docker's errors; `<any>`
//! matches any text. The nodes have the addresses of Docker's walk-through; commands get them as
//! `$NODE1`, and the sockets as `$NODE1_HOST`.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use skep_tests::swarm::{Node, Swarm};
use skep_tests::transcript::{fits, folded, masked, squeezed};
use skep_tests::{repository, wait_for};

const NODES: [&str; 3] = ["node1", "node2", "node3"];

#[derive(Debug)]
enum Step {
    Load { guest: String, tag: String },
    File { name: String, text: String },
    On(String),
    Run { line: usize, command: String, until: bool, expected: Vec<String>, code: i32 },
}

#[test]
fn dockers_own_client_drives_three_nodes_as_its_walk_through_says() -> Result<()> {
    let file = repository().join("tests/tests/swarm/docker.txt");
    let steps = parse(&fs::read_to_string(&file)?)?;
    let mut swarm = Swarm::new()?;
    for name in NODES {
        swarm.add(name)?;
    }
    let (mut at, mut wrong) = (NODES[0].to_owned(), Vec::new());
    for step in steps {
        match step {
            Step::On(node) => at = node,
            Step::Load { guest, tag } => swarm[&at].load(&guest, &tag)?,
            Step::File { name, text } => fs::write(swarm[&at].dir().join(name), text)?,
            Step::Run { line, command, until, expected, code } => {
                let said = || run(&swarm, &swarm[&at], &command);
                let matches = |(lines, ended): &(Vec<String>, i32)| {
                    let same = lines.len() == expected.len();
                    *ended == code && same && expected.iter().zip(lines).all(|(e, l)| fits(e, l))
                };
                let seen = match until {
                    false => said()?,
                    // The last output is more useful than a timeout error.
                    true => match wait_for(&command, said, matches) {
                        Ok(seen) => seen,
                        Err(_) => said()?,
                    },
                };
                if !matches(&seen) {
                    let (lines, ended) = seen;
                    wrong.push(format!(
                        "{}:{line}: $ {command}\nexpected:\n{}\n= {code}\nsaid:\n{}\n= {ended}\n",
                        file.display(),
                        expected.join("\n"),
                        lines.join("\n"),
                    ));
                }
            }
        }
    }
    ensure!(wrong.is_empty(), "{} steps differ:\n{}", wrong.len(), wrong.join("\n"));
    Ok(())
}

#[test]
fn dockers_own_client_works_on_a_worker_with_and_without_managers() -> Result<()> {
    let mut swarm = Swarm::form(1, 1)?;
    swarm["m1"].load("files", "files:1")?;
    let create = "docker network create -d overlay back && docker service create -d --name app \
        --constraint node.role==worker --network back --mount src=data,dst=/data \
        --container-label tier=db --restart-delay 1ms --stop-grace-period 1ms files:1 sum /none wait";
    shell(&swarm["m1"], create)?;
    let running = |node: &Node| {
        let list = "docker ps -q -f network=back -f volume=data -f label=tier=db";
        wait_for("a container", || shell(node, list), |id| !id.is_empty())
    };
    let first = running(&swarm["w1"])?;
    shell(&swarm["w1"], "mkdir site && echo hello > site/a.txt && docker cp site app.1:/data")?;
    shell(
        &swarm["w1"],
        &format!("docker logs -f {first} | {{ read line && docker rm -f {first} && cat; }}"),
    )?;
    let second = running(&swarm["w1"])?;
    ensure!(first != second, "managers did not replace {first}");

    swarm["m1"].kill()?;
    let worker = &swarm["w1"];
    let info = || shell(worker, "docker info 2>&1");
    wait_for("the worker to notice", info, |text| text.contains("no manager is reachable"))?;
    for (line, expected) in [
        (&*format!("docker inspect -f {{{{.State.ExitCode}}}} {first}"), "137"),
        ("docker system prune -f >/dev/null", ""),
        ("docker network ls --format {{.Name}}", "back\ningress"),
        ("docker stats --no-stream --format {{.ID}}", &*second),
        ("docker logs app.1 2>&1 | grep -c /none", "1"),
        ("docker cp app.1:/data/site/. copy && cat copy/a.txt", "hello"),
        ("docker rm -f app.1", "app.1"),
    ] {
        let output = shell(worker, line)?;
        ensure!(output == expected, "{line}: {output}");
    }
    let logs = || shell(worker, &format!("docker logs {second} 2>&1"));
    wait_for("a second run", logs, |text| text.matches("/none").count() == 2).map(drop)
}

/// The output of a shell line that must succeed.
fn shell(node: &Node, line: &str) -> Result<String> {
    let mut shell = Command::new("sh");
    shell.args(["-c", line]).current_dir(node.dir());
    shell.env("DOCKER_HOST", node.host()).env("HOME", node.dir().join("home"));
    Ok(node.run(&mut shell)?.ok()?.trim().to_owned())
}

/// A shell line's output and exit code.
fn run(swarm: &Swarm, node: &Node, line: &str) -> Result<(Vec<String>, i32)> {
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("exec 2>&1; {line}")]).current_dir(node.dir());
    shell.env("DOCKER_HOST", node.host()).env("HOME", node.dir().join("home"));
    for name in NODES {
        shell.env(name.to_uppercase(), swarm[name].address().to_string());
        shell.env(format!("{}_HOST", name.to_uppercase()), swarm[name].host());
    }
    let finished = node.run(&mut shell)?;
    let mut text = finished.stdout;
    for (number, name) in (1..).zip(NODES) {
        text = text.replace(&swarm[name].address().to_string(), &format!("10.99.0.{number}"));
    }
    let lines = text.trim_end().lines().filter(|line| !line.starts_with("verify: Waiting "));
    let lines = lines.map(|line| {
        let line = line.replace("\"skep ", "\"docker ");
        without_nodes(&squeezed(&masked(&without_secrets_and_moments(&line))))
    });
    Ok((folded(lines.collect()), finished.code))
}

/// Managers choose a task's node, so task tables mask its name.
fn without_nodes(line: &str) -> String {
    let nodes = NODES.iter().map(|name| format!("   {name}   "));
    let is_task = line.contains("   demo:");
    let masked = |line: String, name: String| line.replace(&name, "   <node>   ");
    if is_task { nodes.fold(line.to_owned(), masked) } else { line.to_owned() }
}

/// Tokens, keys and times masked.
fn without_secrets_and_moments(line: &str) -> String {
    let is_end = |c: char| c.is_whitespace() || c == '"' || c == ',';
    let mut text = String::with_capacity(line.len());
    for word in line.split_inclusive(is_end) {
        let bare = word.trim_end_matches(is_end);
        let is_moment = bare.ends_with('Z') && bare.len() >= 20 && bare.as_bytes()[10] == b'T';
        let mask = match bare {
            bare if bare.starts_with("SWMTKN-1-") => "<token>",
            bare if bare.starts_with("SWMKEY-1-") => "<key>",
            _ if is_moment => "<time>",
            bare => bare,
        };
        text.push_str(mask);
        text.push_str(&word[bare.len()..]);
    }
    // `2026-11-21 02:01:06.6362954 +0000 utc`
    match text.split_once(" +0000 utc") {
        Some((before, behind)) => {
            let words: Vec<&str> = before.rsplitn(3, [' ', '\t']).collect();
            let date = words.iter().take(2).map(|word| word.len() + 1).sum::<usize>();
            format!("{}<time>{behind}", &before[..before.len() + 1 - date])
        }
        None => text,
    }
}

fn parse(text: &str) -> Result<Vec<Step>> {
    let (mut steps, mut lines) = (Vec::new(), text.lines().zip(1..).peekable());
    let mut reason = false;
    while let Some((line, number)) = lines.next() {
        let two = |rest: &str| {
            let (one, other) = rest.split_once(' ').with_context(|| format!("line {number}"))?;
            Ok::<_, anyhow::Error>((one.to_owned(), other.to_owned()))
        };
        let command = line.strip_prefix("$? ").map(|command| (command, true));
        if let Some((command, until)) = command.or(line.strip_prefix("$ ").map(|c| (c, false))) {
            let (mut expected, mut departs) = (Vec::new(), false);
            let code = loop {
                let (line, _) =
                    lines.next().with_context(|| format!("line {number} has no end"))?;
                match (line.strip_prefix("= "), line.strip_prefix("+| ")) {
                    (Some(code), _) => break code.parse()?,
                    (_, Some(ours)) => expected.push(squeezed(ours)),
                    _ if line.starts_with("-| ") => {}
                    _ => expected.push(squeezed(line)),
                }
                departs |= line.starts_with("-| ") || line.starts_with("+| ");
            };
            ensure!(!departs || reason, "line {number}: a departure has its reason right above it");
            while expected.last().is_some_and(String::is_empty) {
                expected.pop();
            }
            let expected = folded(expected);
            steps.push(Step::Run {
                line: number,
                command: command.to_owned(),
                until,
                expected,
                code,
            });
        } else if let Some(node) = line.strip_prefix("on ") {
            steps.push(Step::On(node.to_owned()));
        } else if let Some(rest) = line.strip_prefix("load ") {
            let (guest, tag) = two(rest)?;
            steps.push(Step::Load { guest, tag });
        } else if let Some(name) = line.strip_prefix("file ") {
            let mut text = String::new();
            while let Some((line, _)) = lines.next_if(|(line, _)| line.starts_with("| ")) {
                text += &line[2..];
                text.push('\n');
            }
            steps.push(Step::File { name: name.to_owned(), text });
        } else if !line.is_empty() && !line.starts_with('#') {
            bail!("line {number} is nothing: {line}");
        }
        reason = line.starts_with("# ");
    }
    Ok(steps)
}

#[test]
fn moments_and_tokens_are_masked() {
    for (line, expected) in [
        ("Joined at:  \t2026-11-21 02:01:06.63 +0000 utc", "Joined at:  \t<time>"),
        (
            "    skep join --token SWMTKN-1-a-b 10.0.0.1:1",
            "    skep join --token <token> 10.0.0.1:1",
        ),
        (r#""CreatedAt": "2026-11-21T02:01:06.63Z","#, r#""CreatedAt": "<time>","#),
        ("a b", "a b"),
    ] {
        assert_eq!(without_secrets_and_moments(line), expected);
    }
}

#[test]
fn a_departure_needs_its_reason() -> Result<()> {
    let step = "$ x\n-| theirs\n+| ours\nboth\n= 1\n";
    assert!(parse(step).is_err() && parse(&format!("# why\n\n{step}")).is_err());
    let steps = parse(&format!("file a\n| b\n|  c\non node2\n# why\n{step}"))?;
    let [Step::File { text, .. }, Step::On(_), Step::Run { expected, code: 1, .. }] = &steps[..]
    else {
        bail!("{steps:?}");
    };
    assert_eq!((text.as_str(), expected.join("|").as_str()), ("b\n c\n", "ours|both"));
    Ok(())
}
