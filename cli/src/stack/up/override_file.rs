//! Finds, offers and saves the override file.

use std::io::Write;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;

use skep_build::stack::obstacles::{Obstacle, Remedy, add_builds};
use skep_build::stack::{Stack, override_file};
use skep_compose::Project;

use crate::args::{self, ComposeFiles};
use crate::error::{CliError, CliResult};
use crate::stack::builds;
use crate::stack::files::{self, Found, OVERRIDE_EXTENSION};
use crate::stack::obstacles::{Depth, Survey};
use crate::{out, system};

/// `given`, followed by its override file if that exists.
pub(super) fn added_to(given: &ComposeFiles) -> ComposeFiles {
    let mut all = given.clone();
    if let (Some(own), Ok(paths)) = (name(given), files::paths(given))
        && files::exists(&own)
        && !paths.contains(&own)
    {
        all.files = [paths, vec![own]].concat();
    }
    all
}

/// Names the override file that is in use, and its command.
pub(super) fn announce(given: &ComposeFiles) {
    let Some(name) = name(given) else { return };
    let Ok(text) = std::fs::read_to_string(&name) else { return };
    out::note(&match override_file::command_in(&text) {
        Some(rest) => format!("Using {name}; `docker compose {rest}` starts the rest"),
        None => format!("Using {name}"),
    });
}

/// Writes the file if the user wants that. Returns whether the command is over.
pub(super) async fn offer(
    survey: Survey<'_>,
    args: &args::Up,
    found: &mut Found,
) -> CliResult<bool> {
    let name = match name(&args.files) {
        Some(name) if !files::exists(&name) => name,
        _ if !args.write_override => return Ok(false),
        Some(name) => {
            return Err(CliError::new(format!("{name} already exists"))
                .hint("edit it, or delete it to get a new one"));
        }
        None => return Err(CliError::new("--write-override needs a compose file on disk")),
    };
    if !args.write_override && !super::may_ask() {
        return Ok(false);
    }
    builds::set_target(found, args.target.as_deref(), &[])?;
    Box::pin(builds::keep_builds(survey.client, found, survey.stack, true)).await?;
    let (project, mut all) = Box::pin(obstacles(survey, found)).await;
    let remedies = Vec::from_iter(all.iter().filter_map(|it| it.remedy.clone()));
    if !args.write_override && (remedies.is_empty() || !all.iter().any(|it| it.is_certain)) {
        return Ok(false);
    }
    if remedies.is_empty() {
        out::note("No obstacle needs an override file");
    } else {
        out::note(&format!("{}\n", survey.answer(&all).message));
        let count = all.iter().filter(|it| it.is_removable()).count();
        let question = format!("Skep will write {name}, which removes {count} of them.");
        if !args.write_override && !system::confirmed(&question)? {
            return Err(CliError::silent(1));
        }
        for (_, remedy) in &remedies {
            let Remedy::Create(path) = remedy else { continue };
            std::fs::create_dir_all(path).map_err(|error| CliError::io("create", path, &error))?;
            out::note(&format!("Created {}", path.display()));
        }
        let is_free = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
        let ComposeFiles { env_files, profiles, .. } = &args.files;
        let paths = [files::paths(&args.files)?, vec![name.clone()]].concat();
        let command = override_file::command(&paths, env_files, profiles, &remedies);
        let stack = Stack { project: &project, ..found.stack() };
        let (text, list) = override_file::text(&stack, &remedies, command.as_deref(), is_free);
        list.into_iter().for_each(out::warn);
        save(&name, command, &text)?;
    }
    all.retain(|it| !it.is_removable());
    if all.is_empty() { Ok(true) } else { Err(survey.answer(&all)) }
}

/// All obstacles, also those of the builds that the file adds, and the project with those builds.
async fn obstacles(survey: Survey<'_>, found: &mut Found) -> (Project, Vec<Obstacle>) {
    // The survey adds services of its own, which Docker does not know.
    let mut project = found.loaded.project.clone();
    let mut all = Box::pin(survey.obstacles(found, Depth::Full)).await;
    if all.iter().any(|it| matches!(it.remedy, Some((_, Remedy::Build { .. })))) {
        add_builds(&mut project, &mut all);
        let mut built = found.with_project(project.clone());
        // If a build cannot start, its own remedy comes first.
        all.splice(..0, Box::pin(survey.obstacles(&mut built, Depth::Full)).await);
    }
    (project, all)
}

fn save(name: &str, command: Option<String>, text: &str) -> CliResult<()> {
    let failed = |error: std::io::Error| CliError::io("write", name.as_ref(), &error);
    let mut file = std::fs::File::create_new(name).map_err(failed)?;
    let written = file.write_all(text.as_bytes());
    written.inspect_err(|_| drop(std::fs::remove_file(name))).map_err(failed)?;
    let Some(rest) = command else {
        out::note(&format!("Wrote {name}. Run `skep up` again."));
        return Ok(());
    };
    out::note(&format!("Wrote {name}. Start the rest as follows, and run `skep up` again:"));
    out::line(&format!("docker compose {rest}"))
}

/// It is named after the last file on the command line, or else after the directory's main file.
fn name(given: &ComposeFiles) -> Option<String> {
    let paths = files::paths(given).ok()?;
    if let Some(own) = paths.iter().find(|path| files::is_override(path)) {
        return Some(own.clone());
    }
    let base = given.files.last().or(paths.first())?;
    if files::is_marker(base) {
        let own = Path::new(base).with_file_name(format!("compose.{OVERRIDE_EXTENSION}"));
        return files::exists(&own).then(|| own.display().to_string());
    }
    Path::new(base)
        .is_file()
        .then(|| Path::new(base).with_extension(OVERRIDE_EXTENSION).display().to_string())
}
