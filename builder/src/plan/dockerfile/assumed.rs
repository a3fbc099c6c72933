//! The Dockerfile of a Python or JavaScript app that has none.
//!
//! It copies the project to `/app`, installs its packages, runs its build script, and starts the Procfile's
//! `web` line or the script `start`. Such an image has the project as it is, so the build needs no copy of a
//! stage. Only a command that starts another package, such as a workspace's member, needs one.

use std::path::Path;

use serde_json::json;

use super::files::{self, Context};
use super::stage::Stage;
use super::start::Invocation;
use super::{Base, HOME, Layout};
use crate::diagnostics::{Origin, Report, warnings};
use crate::facts::Facts;
use crate::plan::kind::{self, App, Kind};
use crate::plan::project::{Project, WEB, Web};
use crate::plan::{Request, javascript};

/// The file's name in messages. Its text begins with that, as a comment.
pub(crate) const NAME: &str = "the assumed Dockerfile";

pub(crate) enum Assumed {
    InPlace(Box<Layout>),
    Text(String),
}

/// `None` if it is no such app, or if the `service` runs a program that needs no reading.
pub(crate) fn of(
    context: &Context<'_>,
    facts: &Facts,
    (target, service): (&str, &Invocation),
    report: &mut Report,
) -> Option<Assumed> {
    let project = Project::new(facts, Request { target, ..Request::default() });
    let kind = kind::decide(&project, &mut Report::default()).ok()?.map(|it| it.0);
    let is_worker = project.wrangler.as_ref().is_some_and(|it| it.main(facts).is_some());
    if is_worker && service.is_generated && service.is_reached && facts.has_file(".env") {
        report.warn(&Origin::file(".env"), warnings::env_file_of_worker());
    }
    let is_own = service.has_command();
    let is_read = service.is_indirect() && (target.is_empty() || service.is_generated);
    let app = if let Some(Kind::App(app)) = &kind { Some(app) } else { None };
    let base = match &kind {
        _ if (is_own || is_worker) && !is_read => return None,
        Some(Kind::App(App::Python(_))) => Base::Python,
        Some(Kind::App(_)) | None => Base::Node,
        Some(Kind::Site(_)) if is_own => Base::Node,
        // A workspace's build script may be all that has led to this kind.
        Some(Kind::NpmComponent) if !kind::has_own_manifest(&project) => Base::Node,
        _ => return None,
    };
    let files = files::moved(&context.files, Path::new("/"), Path::new(HOME));
    let mut stage = Stage { directory: HOME.into(), files: files.clone(), ..Stage::default() };
    let served = set_command(&project, base, service, &mut stage);
    // In the user's own compose file, a target may be any other program of the project.
    let is_same = served.is_some_and(|it| it.0.is_ok_and(|it| Some(&it.app) == app));
    if !(target.is_empty() || service.is_generated || is_same) {
        return None;
    }
    stage.is_exposed = true;
    let target = (Default::default(), target.to_owned());
    let mut layout = Layout { files, stage, target, ..Layout::plain(base) };
    if base == Base::Node && layout.target.1.is_empty() && context.name != NAME {
        layout.enter_member(context, service, &mut Report::default());
    }
    let is_in_place = layout.root == Path::new(HOME);
    let is_unknown = kind.is_some() || layout.stage.command.is_empty();
    if is_in_place && app.is_none() && !is_own && is_unknown {
        return None;
    }
    let build = facts.package.has_build().then_some("RUN npm run build\n");
    let (origin, command) = (layout.stage.command_origin.as_ref(), &layout.stage.command);
    report.choose("assumed", format!("the project is in {HOME}"), &Origin::Default);
    if let Some(origin) = origin.filter(|_| !is_own) {
        let text = if command[0] == "npm" { &command[2] } else { WEB };
        report.choose("assumed", format!("`{text}` is its command"), origin);
    }
    Some(match is_in_place {
        true => Assumed::InPlace(Box::new(layout)),
        false => Assumed::Text(format!(
            "# {NAME}\nFROM node\nWORKDIR {HOME}\nCOPY . .\nRUN npm install\n{}EXPOSE 80\nCMD {}\n",
            build.unwrap_or_default(),
            json!(command)
        )),
    })
}

/// Gives the stage the project's own command, and returns what that serves.
fn set_command(project: &Project<'_>, base: Base, service: &Invocation, stage: &mut Stage) -> Web {
    let (facts, is_own) = (project.facts, service.has_command());
    let name = if is_own { service.name.as_str() } else { WEB };
    let line = project.procfile.processes().find(|it| it.0.name == name);
    let script = javascript::start_script(facts);
    if let Some((process, origin)) = line.filter(|_| !is_own || service.is_generated) {
        stage.command = project.procfile.words(process);
        stage.command_origin = Some(origin);
    } else if base == Base::Node && !is_own && facts.package.script(script).is_some() {
        stage.command = ["npm", "run", script].map(str::to_owned).into();
        stage.command_origin = Some(facts.package.origin(&["scripts", script]));
        return javascript::script_server(facts, script);
    }
    project.web.clone()
}
