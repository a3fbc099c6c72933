//! Compares a site with the container that it replaces.
//!
//! Skep knows a few images, their usual commands, and a closed set of their settings. Anything else
//! that could decide what the container serves stops the build until the user accepts it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use regex::{Captures, Regex};
use skep_api::{Reference, map_of};

use super::files::{self, Context, Source};
use super::stage::{self, Base, Stage};
use super::start::Invocation;
use crate::diagnostics::{Error, Origin, Report, Result};
use crate::facts::Facts;
use crate::formats::dockerfile::Instruction;
use crate::formats::hosts::Format;
use crate::formats::names::INDEX;
use crate::formats::proxy::site::{DIRECTORY, Settings, Texts};
use crate::formats::proxy::{Finding, is_listed};
use crate::plan::Request;
use crate::plan::hosts::{PathRules, is_visible, stop};
use crate::plan::kind::{self, Kind};
use crate::plan::project::Project;
use crate::plan::site::DIRECTORIES;

const FALLBACK_HINT: &str = "correct the Dockerfile and name it with `build.dockerfile` or -f, or publish a \
    whole directory with a build target such as `static:public`";
/// Each serves all of one directory, or nothing, until it gets settings or a command.
const IMAGES: &str = "busybox caddy httpd nginx nginx/nginx nginx/nginx-unprivileged \
    nginxinc/nginx-unprivileged node oven/bun";
/// The commands that add no rule.
const COMMANDS: &str = r#"(?x) ^(/docker-entrypoint\.sh\ ?)? (/bin/sh\ -c\ |sh\ -c\ )? (exec\ )? (
    | (/usr/sbin/)?nginx (\ -c\ /etc/nginx/nginx\.conf)? (\ -g\ ['"]?daemon\ off;['"]?)?
    | httpd-foreground
    | caddy\ run (\ --config\ /etc/caddy/Caddyfile)? (\ --adapter\ caddyfile)?
    | ((npm|yarn|pnpm|bun)(\ run)?\ (dev|start|preview|serve) | (npx\ )?(serve|vite|ng\ serve))
      (\ (--|--host|--port|-[slp]|[\d.]+|dist|build))*
)$"#;
/// Where those images read their settings and start scripts.
const SETTINGS: &str =
    "/etc/nginx /etc/caddy /usr/local/apache2/conf /docker-entrypoint.d /docker-entrypoint.sh";
/// These have no effect unless a setting names them.
const DATA: &str = "crt key pem types html";
const OF_PROJECT: &str = "Dockerfile* Containerfile* README* LICENSE*";
const MAIN: &str = "/etc/nginx/nginx.conf";
const DEFAULT: &str = "/etc/nginx/conf.d/default.conf";

/// What a container's web server publishes.
#[derive(Default)]
pub(super) struct Server {
    /// `None` if it has no directory that Skep knows.
    pub(super) root: Option<PathBuf>,
    pub(super) settings: Settings,
    pub(super) rules: PathRules,
}

pub(super) fn is_setting(path: &Path) -> bool {
    SETTINGS.split(' ').any(|it| path.starts_with(it))
}

/// Whether the stage has files in the directory, or a script writes some there.
pub(super) fn has_pages(stage: &Stage, root: &Path) -> bool {
    files::below(&stage.files, root).any(|it| *it.1 != Source::Directory)
        || stage.outputs.iter().any(|it| it.to.starts_with(root))
}

/// Lists all that Skep does not understand. The rules for paths remain to be checked.
pub(super) fn read(
    context: &Context<'_>,
    stage: &Stage,
    service: &Invocation,
    report: &mut Report,
) -> Server {
    let (mut findings, mut server) = (of_instructions(context, stage, service), Server::default());
    let mut texts = settings(context, stage, service);
    if let Some(Base::Site(usual)) = stage.base.filter(|_| stage.image.contains("nginx")) {
        server = of_nginx(stage, service, Path::new(usual), &mut texts);
    } else if let Some(Base::Site(usual)) = stage.base {
        server.root = Some(usual.into());
    } else if stage.image.contains("caddy") {
        server.root = Some("/usr/share/caddy".into());
    }
    for (path, (name, text)) in texts {
        let extension = path.extension().unwrap_or_default().to_string_lossy();
        let finding =
            |it: &str| Finding::new(Origin::file(&name), it, text.as_deref().unwrap_or(""));
        if path == Path::new("/etc/caddy/Caddyfile") {
            match Format::Caddy.read(&name, text.as_deref()) {
                Ok(root) => {
                    server.root = root.first().map(|it| files::absolute(&stage.directory, it))
                }
                Err(unknown) => findings.push(unknown),
            }
        } else if text.is_none() {
            findings.push(finding("Skep cannot read these settings"));
        } else if path.to_string_lossy().starts_with("/docker-entrypoint") {
            findings.push(finding("this start script does not run"));
        } else if !is_listed(DATA, &extension) {
            findings.push(finding(&format!("Skep does not know the effect of {}", path.display())));
        }
    }
    findings.into_iter().for_each(|it| stop(it, report));
    server
}

/// The image, command, variables and steps that Skep does not know.
fn of_instructions(context: &Context<'_>, stage: &Stage, service: &Invocation) -> Vec<Finding> {
    let (mut all, origin) = (stage.unfollowed.clone(), context.origin(stage.line));
    // The usual commands of such an image have no settings that a step could change.
    all.retain(|_| stage.base != Some(Base::Node));
    let name = Reference::parse(&stage.image).map(|it| it.path).unwrap_or_default();
    if !is_listed(IMAGES, name.rsplit("library/").next().unwrap_or_default()) {
        let text = format!("Skep does not know the rules of the image {name}");
        all.push(Finding::new(origin.clone(), text, ""));
    }
    let (words, place) = stage.words(context, service);
    let command = words.join(" ");
    if !Regex::new(COMMANDS).is_ok_and(|it| it.is_match(&command)) {
        let text = "the container's command does not run, and may change what it serves";
        all.push(Finding::new(place, text, command));
    }
    for (name, value) in stage.environment.iter().chain(&service.variables) {
        if is_listed("NGINX_ENVSUBST_TEMPLATE_* NGINX_ENVSUBST_OUTPUT_DIR", name) {
            all.push(Finding::new(origin.clone(), format!("{name} is not followed"), value));
        }
    }
    let built = stage.outputs.iter().map(|it| (&it.script.origin, &it.to));
    for (origin, path) in stage.lacking.iter().map(|it| (&it.0, &it.2)).chain(built) {
        if is_setting(path) || Path::new(DIRECTORY).starts_with(path) {
            let text = format!("Skep does not have the files that are put in {}", path.display());
            all.push(Finding::new(origin.clone(), text, ""));
        }
    }
    all
}

/// Those of the image that no mount hides, and the mounted ones.
fn settings(context: &Context<'_>, stage: &Stage, service: &Invocation) -> Texts {
    let is_hidden =
        |path: &Path| service.mounts.iter().any(|it| path.starts_with(it) && !it.is_empty());
    let copied = stage.files.iter().filter(|it| *it.1 != Source::Directory);
    let copied = copied.filter(|it| is_setting(it.0) && !is_hidden(it.0)).map(|(path, _)| {
        let text = context.text(&stage.files, path).map(|it| (it.0, Some(it.1)));
        (path.clone(), text.unwrap_or_else(|| (path.display().to_string(), None)))
    });
    let mounted = service.settings.iter().filter(|it| is_setting(&it.2));
    map_of(copied.chain(mounted.map(|it| (it.2.clone(), (it.0.clone(), it.1.clone())))))
}

/// Takes the `texts` that nginx reads. `usual` is the root of the image's own server.
fn of_nginx(stage: &Stage, service: &Invocation, usual: &Path, texts: &mut Texts) -> Server {
    let mut entrypoint = stage.entrypoint.iter().chain(&service.entrypoint);
    let has_script =
        !service.clears_entrypoint && entrypoint.all(|it| it == "/docker-entrypoint.sh");
    let variables = map_of(stage.environment.iter().chain(&service.variables));
    let pattern = Regex::new(r"\$\{(\w+)\}|\$(\w+)").expect("the pattern is valid");
    let value = |it: &Captures<'_>| {
        let name = it.iter().flatten().last().map(|it| it.as_str().to_owned()).unwrap_or_default();
        variables.get(&name).map_or(&it[0], |it| it.as_str()).to_owned()
    };
    // The image's start script fills in the templates.
    for path in Vec::from_iter(texts.keys().filter(|_| has_script).cloned()) {
        if let Ok(inner) = path.strip_prefix("/etc/nginx/templates")
            && path.extension() == Some("template".as_ref())
            && let Some((name, text)) = texts.remove(&path)
        {
            let text = text.map(|it| pattern.replace_all(&it, &value).into_owned());
            texts.insert(Path::new(DEFAULT).with_file_name(inner).with_extension(""), (name, text));
        }
    }
    let mut all = texts.clone();
    if has_pages(stage, usual) || all.is_empty() {
        let text = format!("server {{ root {}; }}", usual.display());
        let is_hidden = service.mounts.iter().any(|it| Path::new(it).ends_with("conf.d"));
        if !is_hidden {
            all.entry(DEFAULT.into()).or_insert((format!("the image's {DEFAULT}"), Some(text)));
        }
    }
    let own = all.get(Path::new(MAIN)).and_then(|it| Some((it.0.as_str(), it.1.as_deref()?)));
    let (name, text) = own.unwrap_or((MAIN, "http { include conf.d/*.conf; }"));
    let mut settings = Settings::read(name, text, &all);
    texts.retain(|path, it| it.1.is_none() || !(path == MAIN || settings.included.contains(path)));
    let is_built = |root: &Path| stage.outputs.iter().any(|it| root.starts_with(&it.to));
    let roots = settings.roots.iter().map(|it| it.0.as_path());
    let mut roots = roots.chain((!settings.is_proxy).then_some(usual));
    let root = roots.clone().find(|it| has_pages(stage, it) || is_built(it)).or(roots.next());
    let (root, mut rules) = (root.map(Path::to_owned), std::mem::take(&mut settings.findings));
    let others = settings.roots.iter().filter(|it| Some(&it.0) != root.as_ref());
    rules.extend(others.map(|it| it.1.clone()));
    // A site has one directory, so it would lack these files.
    let others = settings.served.iter().filter(|it| it.0 != root && has_pages(stage, &it.1));
    rules.extend(others.map(|it| it.2.clone()));
    let empty = Finding::new(Origin::file(name), "the settings have no server", "");
    rules.extend((!settings.has_server).then_some(empty));
    Server { root, settings, rules: PathRules { findings: rules, omitted: Vec::new() } }
}

/// Checks a project that is a site without its Dockerfile. Returns the rules for its built files.
pub(crate) fn check_fallback(
    context: &Context<'_>,
    facts: &Facts,
    target: &str,
    instructions: Result<Vec<Instruction>>,
    service: Option<&Invocation>,
    outer: &mut Report,
) -> Result<Option<PathRules>> {
    let project = Project::new(facts, Request { target, ..Request::default() });
    let report = &mut Report::default();
    let Ok(Some((Kind::Site(site), _))) = kind::decide(&project, report) else { return Ok(None) };
    // The user has then chosen the files for this kind of host.
    if target.contains(':') || kind::has_own_manifest(&project) {
        return Ok(None);
    }
    let instructions = instructions.map_err(|it| it.hint(FALLBACK_HINT))?;
    // A source may be missing, such as the output of a build that precedes Docker's.
    let (files, arguments) = (context.files.clone(), context.arguments.clone());
    let context = &Context { files, arguments, exists: &|_| true, ..*context };
    let (stage, installs) =
        stage::read(context, &instructions, target, &super::Results::new(), report)
            .map_err(|it| it.hint(FALLBACK_HINT))?;
    let server = read(context, &stage, &service.cloned().unwrap_or_default(), outer);
    let (origin, directory) = (context.origin(stage.line), site.directory.as_deref());
    let (mut pages, mut omitted) = (vec![Path::new(INDEX)], Vec::new());
    let top = files::absolute(Path::new("/"), directory.unwrap_or_default());
    for (origin, text) in installs.removals.iter().chain(&installs.omissions) {
        stop(Finding::new(origin.clone(), text, ""), outer);
    }
    let is_same = if facts.package.has_build() {
        server.root.as_ref().is_none_or(|root| is_output(&stage, root, directory))
    } else {
        let is_checked = instructions.iter().any(|it| is_listed("COPY ADD", &it.name));
        (pages, omitted) = copied_pages(context, &stage, &top, is_checked)?;
        let has = |root: &Path, page: &Path| {
            stage.files.get(&root.join(page)) == context.files.get(&top.join(page))
        };
        server.root.as_ref().is_none_or(|root| pages.iter().all(|it| has(root, it)))
    };
    if !is_same {
        let text = "without the Dockerfile, the site is not the directory that this image serves";
        stop(Finding::new(origin, text, ""), outer);
    }
    let rules = PathRules { omitted, ..server.rules.check(&pages, outer) };
    // Another image may have a server's settings among its sources.
    Ok((server.root.is_some() || server.settings.is_proxy).then_some(rules))
}

/// Whether the `root` is a copy of the site's `directory`, or else of one that bundlers write.
fn is_output(stage: &Stage, root: &Path, directory: Option<&str>) -> bool {
    let built = stage.outputs.iter().map(|it| (&it.from, &it.to));
    let copies = built.chain(stage.lacking.iter().map(|it| (&it.1, &it.2)));
    let sources = copies.filter_map(|(from, to)| Some(from.join(root.strip_prefix(to).ok()?)));
    let index = stage.files.get(&root.join(INDEX)).and_then(|it| it.path()?.parent());
    let names = directory.as_ref().map_or(&DIRECTORIES[2..], std::slice::from_ref);
    let top = |path: &str| files::absolute(Path::new("/"), path);
    let mut sources = sources.chain(index.map(Path::to_owned));
    sources.any(|it| names.iter().any(|name| top(name) == top(&it.to_string_lossy())))
}

/// The visible files below `top`, and the project's own files there that are no pages of the stage.
/// Fails if it lacks any other, and `is_checked`.
fn copied_pages<'a>(
    context: &'a Context<'_>,
    stage: &Stage,
    top: &'a Path,
    is_checked: bool,
) -> Result<(Vec<&'a Path>, Vec<PathBuf>)> {
    let sources = |are_settings: bool| {
        let files = stage.files.iter().filter(|it| is_setting(it.0) == are_settings);
        BTreeSet::from_iter(files.filter_map(|it| it.1.path()))
    };
    let (copied, settings, mut pages, mut omitted) =
        (sources(false), sources(true), vec![], vec![]);
    for (page, source) in files::below(&context.files, top).filter(|it| is_visible(it.0)) {
        let Some(path) = source.path() else { continue };
        let is_usual = path.iter().any(|it| is_listed(OF_PROJECT, &it.to_string_lossy()));
        if copied.contains(path) || !is_checked {
            pages.push(page);
        } else if is_usual || path.ends_with(context.name) || settings.contains(path) {
            omitted.push(page.to_owned());
        } else {
            let (name, path) = (context.name, path.display());
            return Err(Error::new(format!(
                "without {name}, the site would publish {path}, which that file does not copy"
            ))
            .hint(FALLBACK_HINT));
        }
    }
    Ok((pages, omitted))
}
