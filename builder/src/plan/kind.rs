//! Recognises a project. The first of the [`RULES`] that matches decides.

use std::fmt;

use super::component::{self, CARGO, Commands};
use super::project::Project;
use super::site::{DIRECTORIES, Fallback, Site};
use super::{framework, javascript, processes, python};
use crate::diagnostics::{Error, Origin, Report, Result, warnings};
use crate::facts::Facts;
use crate::formats::names::INDEX;
use crate::formats::package::PACKAGE;
use crate::formats::python::{HANDLERS, SDK, has_class};
use crate::formats::spin;

type Found = Result<Option<(Kind, Origin)>>;

const RULES: [fn(&Project<'_>) -> Found; 24] = [
    started_program,
    spin_manifest,
    target_with_prefix,
    wash_command,
    cargo_manifest,
    module_for_componentize,
    code_that_needs_jco,
    script_that_writes_a_component,
    go_component,
    go_module,
    invalid_package,
    wrangler_assets,
    server_from_build_script,
    pages_from_framework,
    bundler_without_server,
    procfile_web,
    pages_without_server,
    python_app,
    module_that_may_be_a_component,
    javascript_app,
    procfile_without_web,
    module_or_build_script,
    pages_in_usual_directory,
    other_script_for_jco,
];

pub(super) const PYTHON_FILES: [&str; 8] = [
    "pyproject.toml",
    "requirements.txt",
    "manage.py",
    "app.py",
    "main.py",
    "server.py",
    "wsgi.py",
    "asgi.py",
];
pub(super) const SERVER_FILES: [&str; 4] = [PACKAGE, "server.js", "server.mjs", "server.ts"];
/// A script that writes a component mentions one of these.
const COMPONENT_WORDS: [&str; 5] = ["SKEP_OUTPUT", "componentize", "jco ", "j2w", "javy "];

pub(super) enum Kind {
    Spin(Box<spin::App>),
    Rust,
    Go,
    PythonComponent,
    NpmComponent,
    Commands(Box<Commands>),
    App(App),
    Site(Site),
}

/// An interpreted app's entry point.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum App {
    Python(python::Entry),
    JavaScript(String),
}

pub(super) fn decide(project: &Project<'_>, report: &mut Report) -> Found {
    let found = RULES.iter().find_map(|rule| rule(project).transpose()).transpose()?;
    if project.facts.has_file(spin::MANIFEST) && !matches!(found, Some((Kind::Spin(_), _))) {
        let target = project.request.target;
        report.note(warnings::unused_spin_manifest(target));
    }
    Ok(found)
}

/// Whether the project says itself how it becomes WebAssembly, or a Worker.
pub(super) fn has_own_manifest(project: &Project<'_>) -> bool {
    let found = [
        spin_manifest(project),
        module_for_componentize(project),
        script_that_writes_a_component(project),
        wash_command(project),
        go_component(project),
    ];
    project.wrangler.is_some() || found.iter().any(|found| !matches!(found, Ok(None)))
}

fn started_program(project: &Project<'_>) -> Found {
    let found = project.request.start.and_then(|start| start.app.clone());
    if matches!(found, Some((App::JavaScript(_), _))) {
        invalid_package(project)?;
    }
    Ok(found.map(|(app, origin)| (Kind::App(app), origin)))
}

fn spin_manifest(project: &Project<'_>) -> Found {
    let (facts, profile) = (project.facts, project.request.target);
    let name = project.request.manifest.unwrap_or(spin::MANIFEST);
    if facts.required_text(name)?.is_none() {
        return Ok(None);
    }
    let within = |error: Error| error.within(&facts.root.join(name).display());
    let document = spin::parse(facts.bytes(name).unwrap_or_default()).map_err(within)?;
    if profile.is_empty() || document.has_profile(profile) {
        let app = spin::App::new(document, profile).map_err(within)?;
        return Ok(Some((Kind::Spin(Box::new(app)), Origin::file(name))));
    }
    match project.request.manifest {
        Some(_) => Err(within(Error::new(format!("no component has the profile `{profile}`")))),
        None => Ok(None),
    }
}

/// `python:`, `js:`, `static:` or `spa:`. No later rule applies to such a target.
fn target_with_prefix(project: &Project<'_>) -> Found {
    let facts = project.facts;
    let (prefix, rest) = project.request.target.split_once(':').unwrap_or_default();
    let entry = (!rest.is_empty()).then_some(rest);
    let site = |fallback| Site { directory: Some(entry.unwrap_or(".").to_owned()), fallback };
    let web = web_app(project).filter(|_| entry.is_none());
    let found = match (prefix, web) {
        ("js" | "static" | "spa", _) if facts.package_error.is_some() => invalid_package(project)?,
        ("python", Some((app @ App::Python(_), origin)))
        | ("js", Some((app @ App::JavaScript(_), origin))) => Some((Kind::App(app), origin)),
        ("python", _) => python::detect(facts, entry)?.map(python_kind),
        ("js", _) => javascript::detect(project, entry)?.map(javascript_kind),
        ("static", _) => Some((Kind::Site(site(Fallback::Never)), Origin::Target)),
        ("spa", _) => Some((Kind::Site(site(Fallback::Always)), Origin::Target)),
        _ => return Ok(None),
    };
    found.map(Some).ok_or_else(|| {
        let (name, target) = (project.request.name, project.request.target);
        Error::new(format!("cannot build {name}: the target `{target}` is not an entry point"))
            .hint(format!(
                "write it like `python:main:app` or `js:server.js`, within {}",
                facts.root.display()
            ))
    })
}

fn wash_command(project: &Project<'_>) -> Found {
    let target = project.request.target;
    if target.is_empty() && module_for_componentize(project)?.is_some() {
        return Ok(None);
    }
    Ok(component::of_wash(project.facts, target)?.map(commands_kind))
}

fn code_that_needs_jco(project: &Project<'_>) -> Found {
    Ok(other_script_for_jco(project)?.filter(|_| component::imports_wasi(project.facts)))
}

fn other_script_for_jco(project: &Project<'_>) -> Found {
    Ok(component::of_other_script(project.facts, project.request.target).map(commands_kind))
}

fn go_component(project: &Project<'_>) -> Found {
    Ok(component::go::find(project.facts, project.request.target).map(commands_kind))
}

fn cargo_manifest(project: &Project<'_>) -> Found {
    Ok(by_file(project.facts, CARGO, Kind::Rust))
}

fn module_for_componentize(project: &Project<'_>) -> Found {
    let (facts, file) = (project.facts, module(project));
    let Some(source) = facts.text(&file) else { return Ok(None) };
    let classes = HANDLERS.iter().map(|(class, _)| *class).find(|it| has_class(&source, it));
    let runs = source.contains("def run(self") || facts.has_componentize;
    let sign = [SDK, "wit_world", "componentize_py"].into_iter().find(|it| source.contains(it));
    let sign = sign.or(classes).or((runs && has_class(&source, "Run")).then_some("Run"));
    let origin = sign.map(|sign| Origin::of_text(&file, &source, sign));
    let origin = origin.or_else(|| facts.has_directory("wit").then(|| Origin::file("wit")));
    Ok(origin.map(|origin| (Kind::PythonComponent, origin)))
}

fn script_that_writes_a_component(project: &Project<'_>) -> Found {
    let (facts, package) = (project.facts, &project.facts.package);
    if project.request.target.ends_with(".wasm") && facts.has_file(PACKAGE) {
        return Ok(Some((Kind::NpmComponent, Origin::Target)));
    }
    let output = format!("{}.wasm", project.target().unwrap_or("app"));
    let mentions = |text: &str| {
        text.contains(&output) || COMPONENT_WORDS.iter().any(|word| text.contains(word))
    };
    let names = package.build_dependencies().map(|(name, _)| name);
    let files = facts.build_files.values().map(String::as_str);
    let writes = package.has_build()
        && (["wit", &output].into_iter().any(|name| facts.has(name))
            || package.build_scripts().chain(names).chain(files).any(mentions));
    Ok(writes.then(|| (Kind::NpmComponent, package.origin(&["scripts", "build"]))))
}

fn go_module(project: &Project<'_>) -> Found {
    Ok(by_file(project.facts, "go.mod", Kind::Go))
}

/// The later rules depend on it.
fn invalid_package(project: &Project<'_>) -> Found {
    project.facts.package_error.clone().map_or(Ok(None), Err)
}

fn wrangler_assets(project: &Project<'_>) -> Found {
    let (facts, package) = (project.facts, &project.facts.package);
    let is_site = may_be_site(project)
        && (package.builds_site() || (web_app(project).is_none() && !has_script(project)));
    let found = project.wrangler.as_ref().and_then(|wrangler| wrangler.site(package));
    // Without a page, the project's own directory is more likely to be its sources.
    let is_ready = |name: &String| match name.as_str() {
        "." => facts.has_file(INDEX),
        _ => facts.has_directory(name) || package.has_build(),
    };
    let found = found.filter(|(site, _)| is_site && site.directory.as_ref().is_some_and(is_ready));
    Ok(found.map(|(site, origin)| (Kind::Site(site), origin)))
}

/// Such a build often runs a bundler too.
fn server_from_build_script(project: &Project<'_>) -> Found {
    let facts = project.facts;
    if project.target().is_some() || is_python(facts) || framework::site(facts).is_some() {
        return Ok(None);
    }
    let found = match web_app(project) {
        Some((App::JavaScript(file), origin)) => Some((file, origin)),
        Some(_) => None,
        None => javascript::detect(project, None)?,
    };
    Ok(found.filter(|(file, _)| javascript::is_output(facts, file)).map(javascript_kind))
}

fn pages_from_framework(project: &Project<'_>) -> Found {
    let site = framework::site(project.facts).filter(|_| may_be_site(project));
    Ok(site.map(|site| (Kind::Site(site), project.facts.package.build_origin())))
}

fn bundler_without_server(project: &Project<'_>) -> Found {
    let package = &project.facts.package;
    // These write a file for each page.
    let is_generator = |word| ["@11ty/eleventy", "astro", "eleventy", "vitepress"].contains(&word);
    let has_pages = package.build_scripts().flat_map(str::split_whitespace).any(is_generator);
    let fallback = if has_pages { Fallback::Never } else { Fallback::WithoutErrorPage };
    let site = Site { directory: None, fallback };
    let applies = may_be_site(project) && package.builds_site();
    Ok(applies.then(|| (Kind::Site(site), package.origin(&["scripts", "build"]))))
}

fn procfile_web(project: &Project<'_>) -> Found {
    let found = web_app(project).filter(|_| project.target().is_none());
    Ok(found.map(|(app, origin)| (Kind::App(app), origin)))
}

fn pages_without_server(project: &Project<'_>) -> Found {
    let facts = project.facts;
    // Any Python file may be a server, whose source a site would publish.
    let is_site = may_be_site(project)
        && !SERVER_FILES.into_iter().any(|name| facts.has_file(name))
        && !facts.names("").iter().any(|name| name.ends_with(".py"))
        && !has_script(project);
    Ok(by_file(facts, INDEX, Kind::Site(Site::plain("."))).filter(|_| is_site))
}

fn python_app(project: &Project<'_>) -> Found {
    let found = python::detect(project.facts, project.target())?.filter(|(entry, _)| {
        (entry.root.is_empty() || !has_script(project))
            && (entry.app.is_some() || !may_be_component(project))
    });
    Ok(found.map(python_kind))
}

fn module_that_may_be_a_component(project: &Project<'_>) -> Found {
    Ok(may_be_component(project).then(|| (Kind::PythonComponent, Origin::file(module(project)))))
}

fn javascript_app(project: &Project<'_>) -> Found {
    Ok(javascript::detect(project, project.target())?.map(javascript_kind))
}

fn procfile_without_web(project: &Project<'_>) -> Found {
    let applies = project.target().is_none() && project.web.is_none();
    let found = applies.then(|| processes::app_of_workers(project)).flatten();
    Ok(found.map(|(app, origin)| (Kind::App(app), origin)))
}

fn module_or_build_script(project: &Project<'_>) -> Found {
    let package = &project.facts.package;
    let script = || (Kind::NpmComponent, package.origin(&["scripts", "build"]));
    let module = by_file(project.facts, &module(project), Kind::PythonComponent);
    Ok(module.or_else(|| package.has_build().then(script)))
}

fn pages_in_usual_directory(project: &Project<'_>) -> Found {
    let directory = site_directory(project.facts).filter(|_| may_be_site(project));
    let origin = |name: &str| Origin::file(format!("{name}/{INDEX}").trim_start_matches("./"));
    Ok(directory.map(|name| (Kind::Site(Site::plain(name)), origin(name))))
}

pub(super) fn site_directory(facts: &Facts) -> Option<&'static str> {
    DIRECTORIES.into_iter().find(|name| facts.has_file(format!("{name}/{INDEX}")))
}

fn by_file(facts: &Facts, name: &str, kind: Kind) -> Option<(Kind, Origin)> {
    facts.has_file(name).then(|| (kind, Origin::file(name)))
}

fn commands_kind((commands, origin): (Commands, Origin)) -> (Kind, Origin) {
    (Kind::Commands(Box::new(commands)), origin)
}

fn python_kind((entry, origin): (python::Entry, Origin)) -> (Kind, Origin) {
    (Kind::App(App::Python(entry)), origin)
}

fn javascript_kind((file, origin): (String, Origin)) -> (Kind, Origin) {
    (Kind::App(App::JavaScript(file)), origin)
}

fn web_app(project: &Project<'_>) -> Option<(App, Origin)> {
    let (server, origin) = project.web.as_ref()?;
    Some((server.as_ref().ok()?.app.clone(), origin.clone()))
}

/// The file that componentize-py would build.
fn module(project: &Project<'_>) -> String {
    format!("{}.py", project.target().unwrap_or("app"))
}

fn may_be_site(project: &Project<'_>) -> bool {
    let facts = project.facts;
    let is_worker = project.wrangler.as_ref().is_some_and(|it| it.has_worker_with_assets(facts));
    project.target().is_none() && !is_python(facts) && !facts.package.has_server() && !is_worker
}

fn is_python(facts: &Facts) -> bool {
    PYTHON_FILES.into_iter().any(|name| facts.has_file(name))
}

fn has_script(project: &Project<'_>) -> bool {
    matches!(javascript::detect(project, project.target()), Ok(Some(_)))
}

/// Weak signs of a module for componentize-py, which count only without a WSGI or ASGI app.
fn may_be_component(project: &Project<'_>) -> bool {
    let (facts, file) = (project.facts, module(project));
    let text = |name: &str| facts.text(name).unwrap_or_default();
    let (source, manifests) = (text(&file), text("requirements.txt") + &text("pyproject.toml"));
    !source.is_empty()
        && (has_class(&source, "Run")
            || ["componentize", "spin-sdk", SDK].iter().any(|name| manifests.contains(name))
            || facts.has_file(std::path::Path::new(&file).with_extension("wasm"))
            || facts.has_componentize)
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Spin(_) => f.write_str("Spin app"),
            Self::Rust => f.write_str("Rust component"),
            Self::Go => f.write_str("Go module"),
            Self::PythonComponent => f.write_str("component from componentize-py"),
            Self::NpmComponent => f.write_str("component from the build script"),
            Self::Commands(commands) => write!(f, "component from {}", commands.tool),
            Self::Site(site) => write!(f, "{site}"),
            Self::App(App::Python(entry)) => write!(f, "{entry}"),
            Self::App(App::JavaScript(file)) => {
                let is_typed = file.rsplit_once('.').is_some_and(|(_, end)| end.contains("ts"));
                write!(f, "{}, {file}", if is_typed { "TypeScript" } else { "JavaScript" })
            }
        }
    }
}
