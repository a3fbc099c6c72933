//! Bind mounts of single files and of new directories, and their check in a dry run.

use std::fs;

use anyhow::{Result, ensure};
use skep_tests::{Daemon, Setup, guest};

use crate::stack::ends;

/// What a task does with a writable file, a read-only file and a new directory, and each result.
const ACTS: [(&str, &str); 13] = [
    ("cat /etc/app.yml", "old"),
    ("write /etc/app.yml n", "done"),
    ("append /etc/app.yml ew", "done"),
    ("stat /etc/app.yml", "file 3"),
    ("ls /etc", "app.yml fixed"),
    ("cat /etc/app.yml/../neighbour", "error: NotFound"),
    ("rm /etc/app.yml", "error: ResourceBusy"),
    ("write /data/draft x", "done"),
    ("rename /data/draft /etc/app.yml", "error: ResourceBusy"),
    ("rename /etc/app.yml /data/taken", "error: ResourceBusy"),
    ("link /etc/app.yml /data/linked", "error: ResourceBusy"),
    ("cat /etc/fixed", "fixed"),
    ("write /etc/fixed x", "error: ReadOnlyFilesystem"),
];

#[test]
fn a_file_is_mounted_alone_and_a_missing_directory_is_created() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let host = directory.path().canonicalize()?;
    let dir = host.display();
    let args = vec![format!("--allow-bind={dir}")];
    let daemon = Daemon::start_with(Setup { args, ..Setup::default() })?;
    daemon.init_swarm()?;
    fs::copy(guest("rt-acts")?, host.join("acts.wasm"))?;
    let run = |token: Option<&str>, line: &str| {
        let mut client = daemon.client();
        client.current_dir(&host).envs(token.map(|token| ("SKEP_TOKEN", token)));
        daemon.run(client.args(line.split_whitespace()))
    };
    let token = run(None, &format!("tenant create -q ann --bind-mounts {dir}"))?.ok()?;
    for (token, owner) in [(None, "own"), (Some(token.trim()), "ann")] {
        for (name, content) in [("app.yml", "old"), ("fixed", "fixed"), ("neighbour", "private")] {
            fs::write(host.join(name), content)?;
        }
        let (image, task) = (format!("{owner}/acts:1"), format!("{owner}_task"));
        run(token, &format!("image load acts.wasm -t {image}"))?.ok()?;
        let mounts =
            format!("-v ./app.yml:/etc/app.yml -v ./fixed:/etc/fixed:ro -v ./{owner}/new:/data");
        let acts = ACTS.map(|(act, _)| act).join(" ");
        let expected = ACTS.map(|(act, result)| format!("{act}: {result}\n")).concat();
        assert_eq!(run(token, &format!("run --rm {mounts} {image} {acts}"))?.ok()?, expected);
        assert_eq!(fs::read_to_string(host.join("app.yml"))?, "new");
        ensure!(host.join(owner).join("new/draft").is_file());

        run(token, &format!("run -d --name {task} {mounts} {image} obey 80"))?.ok()?;
        run(None, &format!("cp neighbour {task}:/etc/app.yml"))?.ok()?;
        assert_eq!(fs::read_to_string(host.join("app.yml"))?, "private");
        ends(&run(None, &format!("cp neighbour {task}:/etc/fixed"))?, 1, "read-only mount")?;
        // The task keeps the file that an editor replaces on the host.
        fs::rename(host.join("neighbour"), host.join("fixed"))?;
        run(None, &format!("cp {task}:/etc {owner}/copy"))?.ok()?;
        assert_eq!(fs::read_dir(host.join(owner).join("copy"))?.count(), 2);
        assert_eq!(fs::read_to_string(host.join(owner).join("copy/fixed"))?, "fixed");
        assert_eq!(run(None, &format!("cp {task}:/etc/fixed -"))?.ok()?, "fixed");
    }

    let missing = format!("run --mount type=bind,src={dir}/absent,dst=/data own/acts:1");
    ends(&run(None, &missing)?, 125, "bind source path does not exist")?;
    let outside = daemon.dir().display().to_string();
    for (source, code, words) in [
        ("./app.yml", 0, ""),
        ("./absent", 1, "absent` does not exist on node"),
        (outside.as_str(), 1, "is not allowed by node"),
    ] {
        let file = format!("services: {{a: {{image: 'own/acts:1', volumes: ['{source}:/x']}}}}");
        fs::write(host.join("stack.yaml"), file)?;
        ends(&run(None, "stack deploy --dry-run -c stack.yaml s")?, code, words)?;
    }
    Ok(())
}
