//! Generated entry scripts, in dash and in `skep build --plan`. A plan either leaves the script to the
//! task's shell, or has the programs that dash starts.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use serde_json::{Map, json};

use super::random::{Random, setting};
use crate::pages::write_files;

/// The scripts of one plan.
const BATCH: u64 = 20;
/// Prints what a plan shows of a command. A step with the argument `fail` fails.
const NODE: &str = r#"#!/bin/sh
case $2 in ''|-*|*[=:\ ]*) shown=;; *) shown=" $2";; esac
echo "node $1$shown" >&3
[ "$2" != fail ]"#;
const RULES: &[(&str, &[&str])] = &[
    ("script", &["«option»; «functions»; «list»; «list»; «list»; «list»; «exec» node server.js"]),
    ("option", &[":", "set -e", "set -e", "set -eu", "set -a", "set -- p 'q r'"]),
    ("exec", &["exec", ""]),
    ("functions", &["f() { «inner»; «inner»; }; g() { «test» || return «code»; «inner»; }"]),
    (
        "inner",
        &[
            "«step»",
            "«assign»",
            "«test» && «step»",
            "«test»",
            "node seed.js n$#$1",
            "return «code»",
        ],
    ),
    (
        "list",
        &[
            "«step»",
            "«step»",
            "«assign»",
            "«assign»",
            "«call»",
            "«test» && «list»",
            "«test» || «list»",
            "«test» && «step» || «step»",
            "«step» && «list»",
            "«step» || «handler»",
            "( «list»; «list» )",
            "{ «list»; «list»; }",
            "if «test»; then «list»; else «list»; fi",
            "«test» && ( «list» )",
            "if «call»; then «list»; elif «test»; then «list»; fi",
            "«call» && «list»",
            "«test» && exit «code»",
            "case «word» in «pattern») «list»;; «pattern») «list»;; esac",
            "for A in «word» «word»; do «list»; done",
            "sh -c 'node seed.js v$A$B$MODE'",
            "A=«word» sh -c 'node seed.js v$A'",
            "«rare»",
        ],
    ),
    (
        "rare",
        &[
            "A=$(echo a)",
            "«step» | cat",
            "if [ -d sub ]; then exec node server.js; fi",
            "node seed.js fail",
            "«step»; [ $? = 0 ] && «step»",
            "while false; do «step»; sleep 1; done",
            ": \"${B:?}\"",
            "set +e",
            "(cd sub; A=${PWD##*/}; cd ..; «step»)",
            "grep -q a seed.js && «step»",
            "shift",
            "exec «step»",
            "for B in a b; do «test» && break; «step»; done",
            ". ./settings.sh",
            "./child.sh «word»",
        ],
    ),
    ("handler", &["true", "exit 1", "echo failed", "«step»", "{ echo failed; exit 2; }"]),
    ("call", &["f «word»", "g", "f", "g \"$@\"", "f «word» «word»"]),
    ("step", &["node seed.js v«word»", "node seed.js «word»", "node migrate.js v$A$B"]),
    (
        "assign",
        &[
            "A=«word»",
            "B=«word»",
            "export A=«word»",
            "export B",
            "unset A",
            ": ${B:=«plain»}",
            "A=«word» B=$A",
        ],
    ),
    (
        "test",
        &[
            "[ \"$MODE\" = «word» ]",
            "[ -z «word» ]",
            "[ -n «word» ]",
            "test «word» != «word»",
            "[ «word» ]",
            "! [ \"$A\" = «word» ]",
            "[ ! -z \"$B\" ]",
            "[ $# -gt 0 ]",
            "true",
            "false",
            "$OFF",
            "[ «word» == a ]",
        ],
    ),
    (
        "word",
        &[
            "«plain»",
            "«plain»",
            "$A",
            "\"$A\"",
            "\"${B}\"",
            "${A:-«plain»}",
            "\"${B:+«plain»}\"",
            "${B-«plain»}",
            "$MODE",
            "'a b'",
            "''",
            "\"$1\"",
            "\"$@\"",
            "${MODE%e}",
            "${A#*a}",
            "«plain»$B",
            "\"$A\"$B",
            "a\\$A",
            "$*",
        ],
    ),
    ("plain", &["a", "b", "live", "ab", "1"]),
    ("pattern", &["*", "a*", "live|b", "''", "\"$A\"", "?", "[ab]", "'a*'"]),
    ("code", &["0", "1"]),
];

fn write_project(project: &Path) -> Result<()> {
    let files = [
        ("package.json", "{}"),
        ("Dockerfile", "FROM node:22\nWORKDIR /w\nCOPY . .\nEXPOSE 80\nENV MODE=live OFF=false"),
        ("server.js", "require('http').createServer().listen(80);"),
        ("seed.js", ""),
        ("migrate.js", ""),
        ("sub/a", ""),
        ("settings.sh", "A=sourced\n[ -n \"$B\" ] && return 0\nexport B=b"),
        ("child.sh", "#!/bin/sh -e\n[ \"$1\" != a ]\nnode seed.js c$A"),
        ("../bin/node", NODE),
    ];
    write_files(project, &files.map(|(name, text)| (name.to_owned(), text.to_owned())))?;
    for file in ["child.sh", "../bin/node"] {
        fs::set_permissions(project.join(file), fs::Permissions::from_mode(0o755))?;
    }
    Ok(())
}

fn in_dash(project: &Path, script: &str) -> Result<Vec<String>> {
    let mut dash = Command::new("dash");
    dash.args(["-c", "exec dash -c \"$0\" 3>&1 >/dev/null", script])
        .current_dir(project)
        .env_clear();
    let path = format!("{}/../bin:/usr/bin:/bin", project.display());
    let output =
        dash.envs([("MODE", "live"), ("OFF", "false"), ("PATH", path.as_str())]).output()?;
    Ok(String::from_utf8(output.stdout)?.lines().map(str::to_owned).collect())
}

/// For each script, the subject and value of its plan's rows.
fn plans(project: &Path, scripts: &[String]) -> Result<Vec<Vec<(String, String)>>> {
    let service = |(at, script): (usize, &String)| {
        let command = json!(["sh", "-c", script.replace('$', "$$")]);
        (format!("s{at:03}"), json!({ "build": ".", "expose": [80], "command": command }))
    };
    let services = Map::from_iter(scripts.iter().enumerate().map(service));
    fs::write(project.join("compose.yaml"), json!({ "services": services }).to_string())?;
    let mut skep = Command::new(skep_tests::binary()?);
    skep.args(["build", "--plan"])
        .current_dir(project)
        .env("XDG_CACHE_HOME", project.with_file_name("cache"));
    let output = skep.output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let mut all = Vec::<Vec<_>>::new();
    for line in String::from_utf8(output.stdout)?.lines() {
        let mut cells =
            line.split("  ").map(str::trim).filter(|it| !it.is_empty()).map(str::to_owned);
        let row = (cells.next().unwrap_or_default(), cells.next().unwrap_or_default());
        all.extend((row.0 == "image").then(Vec::new));
        all.last_mut().into_iter().for_each(|rows| rows.push(row.clone()));
    }
    ensure!(all.len() == scripts.len(), "{} plans for {} scripts", all.len(), scripts.len());
    Ok(all)
}

/// Returns whether the plan needs no shell, and whether it agrees with dash.
fn judge(rows: &[(String, String)], original: &[String]) -> (bool, bool) {
    let values = |subject: &'static str| {
        rows.iter().filter(move |it| it.0 == subject).map(|it| it.1.as_str())
    };
    let (steps, is_exact) =
        (Vec::from_iter(values("migration")), values("entry script").next().is_none());
    let starts =
        |steps: &[&str]| original.len() >= steps.len() && original[..steps.len()] == *steps;
    // A failed migration stops the deploy.
    if let Some(at) = steps.iter().position(|it| it.ends_with(" fail")) {
        return (is_exact, starts(&steps[..=at]));
    }
    let main = values("project").next().and_then(|it| it.rsplit(' ').next()).unwrap_or_default();
    let rest = original.get(steps.len()..).unwrap_or_default();
    let ends = matches!(rest, [last] if last.split(' ').nth(1) == Some(main));
    (is_exact, starts(&steps) && (ends || !is_exact))
}

#[expect(clippy::print_stdout, reason = "the soak reports its counts")]
fn compare(count: u64) -> Result<()> {
    let (directory, first) = (tempfile::tempdir()?, setting("SKEP_FUZZ_SEED", 1));
    let (project, count) = (directory.path().join("w"), setting("SKEP_FUZZ_CASES", count));
    write_project(&project)?;
    let (mut exact, mut differences) = (0, Vec::new());
    for start in (first..first + count).step_by(BATCH as usize) {
        let seeds = start..(start + BATCH).min(first + count);
        let scripts =
            Vec::from_iter(seeds.clone().map(|it| Random::new(it).fill("«script»", RULES, 6)));
        for ((seed, script), rows) in seeds.zip(&scripts).zip(plans(&project, &scripts)?) {
            let original = in_dash(&project, script)?;
            let (is_exact, agrees) = judge(&rows, &original);
            exact += u64::from(is_exact);
            let own = Vec::from_iter(
                rows.iter().filter(|it| ["migration", "project"].contains(&&*it.0)).map(|it| &it.1),
            );
            differences.extend(
                (!agrees).then(|| {
                    format!("seed {seed}: {script}\n  dash: {original:?}\n  Skep: {own:?}")
                }),
            );
        }
    }
    println!("{count} scripts: {exact} need no shell, {} differ", differences.len());
    differences.sort_by_key(String::len);
    ensure!(differences.is_empty(), "{}", differences[..differences.len().min(20)].join("\n"));
    ensure!(exact * 5 >= count, "the reader declines nearly every script");
    Ok(())
}

#[test]
fn the_reader_declines_a_script_or_matches_dash() -> Result<()> {
    compare(200)
}

#[test]
#[ignore = "run by `cargo xtask soak originals`"]
fn ten_thousand_scripts_are_declined_or_match_dash() -> Result<()> {
    compare(10_000)
}
