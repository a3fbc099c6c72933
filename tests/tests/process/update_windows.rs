//! Update windows and locks on a running node.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use skep_tests::{Daemon, Setup, free_port, wait_for};

use crate::serial_ports::{result, send};

#[test]
fn an_update_waits_for_the_local_window_and_the_lock_unless_it_is_overridden() -> Result<()> {
    let env = vec![("TZ".to_owned(), "Asia/Tokyo".to_owned())];
    let (daemon, port) = (Daemon::start_with(Setup { env, ..Setup::default() })?, free_port()?);
    daemon.init_swarm()?;
    daemon.load("rt-acts", "acts:1")?;
    let skep = |line: &str| daemon.skep(&Vec::from_iter(line.split_whitespace()))?.ok();
    let act = |act: &str, expected: &str| {
        wait_for(act, || result(send(port, act)?), |said| said.contains(expected)).map(drop)
    };
    let waits = |update: &str, reason: &str| -> Result<()> {
        let line = format!("service update {update} meter");
        let said = daemon.skep(&Vec::from_iter(line.split_whitespace()))?;
        ensure!(said.stderr.contains("held back on 1 of 1 nodes"), "{update}: {}", said.stderr);
        let has_notice = said.stderr.contains("keeps its version until the update window");
        ensure!(has_notice || reason != "window", "{update}: {}", said.stderr);
        ensure!(said.code == 4, "{update}: {said:?}");
        let shown = skep("node targets --format {{.State}}/{{.Held}}")?;
        ensure!(shown.trim() == format!("waiting/{reason}"), "{update}: {shown}");
        Ok(())
    };
    let hour = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() / 3600;
    let window = |hour: u64| {
        format!("--label-add skep.update_window={}:00-{}:00", hour % 24, (hour + 2) % 24)
    };
    skep(&format!(
        "service create -d --name meter --mode global -p {port}:80 -e V=one --update-monitor 1ms \
         -l skep.stay_on_disconnect=true -l skep.update_lock=1h acts:1 obey 80"
    ))?;
    act("http update-lock.internal:80 PUT /", "200")?;

    waits(&format!("--env-add V=two {}", window(hour)), "window")?;
    waits("--label-add note=unchanged-tasks", "window")?;
    waits(&window(hour + 9), "locked")?;
    act("env V", "one")?;
    act("http update-lock.internal:80 DELETE /", "204")?;
    act("env V", "two")?;

    act("http update-lock.internal:80 PUT /", "200")?;
    waits("--env-add V=three", "locked")?;
    skep("node update-now self")?;
    act("env V", "three")?;
    act("http update-lock.internal:80 PUT /", "200")
}
