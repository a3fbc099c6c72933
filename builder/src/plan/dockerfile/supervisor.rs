//! Replaces the command line of a process manager with one that a plan understands.

use std::collections::BTreeSet;
use std::path::Path;

use super::files;
use crate::diagnostics::{Report, warnings};
use crate::formats::script::{Variables, Word};
use crate::plan::follow::{Command, is_among};
use crate::plan::launch;

/// The settings that `skep.static_files` applies, as JSON.
const STATIC: &str = skep_api::variables::SKEP_UWSGI_STATIC;
/// uWSGI's settings that apply, or that concern only its own processes and sockets.
const REPLACED: &str = "module wsgi callable env http http-socket socket chmod-socket master \
    enable-threads die-on-term vacuum pidfile uid gid strict thunder-lock auto-procname \
    buffer-size max-fd need-app lazy-apps single-interpreter plugin plugins";

type Setting = (String, String);

/// `read` gives the name and text of one of the image's files.
pub(super) fn remove(
    Command { step, directory, origin, .. }: &mut Command,
    environment: &Variables,
    read: &dyn Fn(&Path) -> Option<(String, String)>,
    report: &mut Report,
) {
    let (words, mut settings) = (step.texts(), Vec::<Setting>::new());
    let app = match step.program() {
        "uwsgi" => {
            let mut environment = environment.clone();
            environment.extend(step.split_variables().0);
            let names = words.iter().filter(|it| it.ends_with(".ini") && !it.starts_with('-'));
            settings.extend(names.map(|it| ("ini".to_owned(), (*it).to_owned())));
            settings.extend(of_arguments(&words));
            let mut seen = BTreeSet::new();
            while let Some(at) = settings.iter().position(|it| it.0 == "ini") {
                let inner = match read(&files::absolute(directory, &settings[at].1)) {
                    Some((name, _)) if !seen.insert(name.clone()) => Vec::new(),
                    Some((_, text)) => of_file(&text, &environment),
                    None => vec![("ini = ...".to_owned(), String::new())],
                };
                settings.splice(at..=at, inner);
            }
            uwsgi_app(&words, &settings).map(|app| ("gunicorn", app))
        }
        "pm2" | "pm2-runtime" | "pm2-docker" | "pm2-dev" | "forever" => {
            let file = words[1..].iter().find(|it| it.ends_with("js") && !it.contains("config."));
            file.map(|file| ("node", (*file).to_owned()))
        }
        _ => None,
    };
    let Some((program, app)) = app else { return };
    let word = |text: &str| Word { text: text.to_owned(), is_expanded: false };
    step.words = vec![word(program), word(&app)];
    let variables =
        settings.iter().filter(|it| it.0 == "env").filter_map(|it| it.1.split_once('='));
    step.variables.extend(variables.map(|(name, value)| (name.to_owned(), word(value))));
    let (served, others): (Vec<&Setting>, Vec<_>) = settings.iter().partition(|(key, value)| {
        is_among("static-map check-static", key)
            || (key == "route" && value.contains(" addheader:"))
    });
    if !served.is_empty() {
        step.variables.push((STATIC.to_owned(), word(&serde_json::json!(served).to_string())));
    }
    let unused = others.iter().filter(|it| !is_among(REPLACED, &it.0));
    let unused = Vec::from_iter(BTreeSet::from_iter(unused.map(|it| skep_api::excerpt(&it.0))));
    if !unused.is_empty() {
        // These may guard a path, run a command, load more settings or require a client's certificate.
        let acts = |(name, value): &&Setting| {
            ["route", "hook", "exec", "static-skip"].iter().any(|it| name.contains(it))
                || is_among("ini include inherit json xml yaml", name.trim_end_matches(" = ..."))
                || (name.starts_with("https") && (value.contains(",!") || value.contains("=!")))
        };
        let effect =
            if others.iter().any(acts) { warnings::UNAPPLIED_RULE } else { warnings::SKIPPED };
        let text = format!("Skep does not apply uWSGI's `{}`", unused.join("`, `"));
        report.unknown(origin, text, effect);
    }
}

fn uwsgi_app(words: &[&str], settings: &[Setting]) -> Option<String> {
    let last = |keys: &str| settings.iter().rfind(|it| is_among(keys, &it.0)).map(|it| &*it.1);
    let app = launch::option(words, "-w").or(last("module wsgi"))?;
    let name = last("callable").filter(|_| !app.contains(':'));
    Some(name.map_or_else(|| app.to_owned(), |name| format!("{app}:{name}")))
}

fn of_arguments(words: &[&str]) -> Vec<Setting> {
    let setting = |at: usize| {
        let key = words[at].strip_prefix("--")?.split('=').next()?;
        Some((key.to_owned(), launch::value(words, at).unwrap_or_default().to_owned()))
    };
    (1..words.len()).filter_map(setting).collect()
}

/// The section `uwsgi`. If only uWSGI knows a value or its condition, the key is `KEY = ...`.
fn of_file(text: &str, environment: &Variables) -> Vec<Setting> {
    let lines = text.lines().map(str::trim).skip_while(|line| *line != "[uwsgi]").skip(1);
    let (mut settings, mut holds, mut subject) = (Vec::new(), Some(true), "");
    for line in lines.take_while(|line| !line.starts_with('[')) {
        let (key, value) = line.split_once('=').unwrap_or((line, ""));
        let (key, value) = (key.trim(), value.trim().replace("%(_)", subject));
        let is_open = value.contains('%') || value.contains("$(") || value.contains("@(");
        match key {
            _ if key.is_empty() || key.starts_with(['#', ';']) => {}
            "endif" | "end-if" | "endfor" | "end-for" => holds = Some(true),
            "if-env" | "if-not-env" => {
                let mut parts = value.splitn(2, '=');
                let found = parts.next().and_then(|name| environment.get(name)).map(String::as_str);
                let fits = found.is_some() && parts.all(|wanted| found == Some(wanted));
                (holds, subject) = (Some(fits == (key == "if-env")), found.unwrap_or_default());
            }
            _ if matches!(key.split('-').next(), Some("if" | "for")) => holds = None,
            _ if holds == Some(false) => {}
            _ if holds.is_none() || is_open => settings.push((format!("{key} = ..."), value)),
            _ => settings.push((key.to_owned(), value)),
        }
    }
    settings
}
