//! Lists the settings of which Skep cannot tell whether they keep visitors from a site's files.

use std::path::{Path, PathBuf};

use super::files::{self, Context};
use super::stage::Stage;
use super::start::Invocation;
use crate::diagnostics::{Effect, Origin, Report};
use crate::formats::proxy::candidates::Servers;
use crate::formats::proxy::doubts;
use crate::formats::proxy::servers::Source;
use crate::formats::script::Variables;

pub(super) const MAY_PUBLISH: Effect = Effect::risky(
    "the site may publish files that its web server withholds",
    "leave such files out or protect them in `_headers`, and remove the setting",
);

/// What may configure a site's server: each text's source and name, and the text.
pub(super) struct Settings<'a> {
    pub(super) texts: &'a [(Source, &'a str, &'a str)],
    pub(super) variables: &'a Variables,
    pub(super) root: &'a Path,
    pub(super) servers: &'a Servers,
}

impl Settings<'_> {
    pub(super) fn list(
        &self,
        context: &Context<'_>,
        stage: &Stage,
        service: &Invocation,
        report: &mut Report,
    ) {
        let mut add =
            |place: &str, text: &str| report.unknown(&Origin::of_place(place), text, MAY_PUBLISH);
        for place in self.servers.unread_redirects() {
            add(place, "Skep cannot read the pattern of this location, which redirects");
        }
        for (place, path) in self.servers.markers() {
            let name = Path::new(path).file_name().unwrap_or_default().to_string_lossy();
            let is_script =
                |it: &&(Source, &str, &str)| it.0 == Source::Command || it.1.ends_with(".sh");
            // The check of the pages decides for a marker among them.
            let is_other = |it: &PathBuf| {
                it.ends_with(&*name) && (name.starts_with('.') || !it.starts_with(self.root))
            };
            let whole = PathBuf::from(path.replace("$document_root", &self.root.to_string_lossy()));
            if stage.files.keys().any(is_other)
                || (name.starts_with('.') && context.files.keys().any(is_other))
                || self.texts.iter().filter(is_script).any(|it| it.2.contains(&*name))
                || service.mounts.iter().any(|it| !it.is_empty() && whole.starts_with(it))
            {
                add(
                    place,
                    &format!("the container may have {name}, which changes what nginx serves"),
                );
            }
        }
        for &(_, name, text) in self.texts {
            for (line, word) in doubts::of_caddy(text).filter(|_| name.contains("Caddyfile")) {
                add(&format!("{name}:{line}"), &format!("a site does not apply Caddy's `{word}`"));
            }
            if let Some(line) = self.is_edited().then(|| doubts::commented_rule(text)).flatten() {
                add(
                    &format!("{name}:{line}"),
                    "a command edits the settings, and may switch this rule on",
                );
            }
        }
        if let Some(name) = self.needed_but_unused(stage, service) {
            add(&name, "only these settings serve the pages, and nginx may not read them");
        }
    }

    pub(super) fn is_edited(&self) -> bool {
        self.texts.iter().any(|it| doubts::edits_settings(it.2))
    }

    /// Checks the pages again, without the image's settings that nginx may not read. Returns one of those.
    fn needed_but_unused(&self, stage: &Stage, service: &Invocation) -> Option<String> {
        let main = Path::new("/etc/nginx/nginx.conf");
        let is_mounted =
            |path: &Path| service.mounts.iter().any(|it| !it.is_empty() && path.starts_with(it));
        let has_own_main = stage.files.contains_key(main) || is_mounted(main);
        let is_named = |path: &Path, name: &str| match &stage.files[path] {
            files::Source::File(source) => source == Path::new(name),
            _ => path == Path::new(name),
        };
        let is_unused = |name: &str| {
            let others = self.texts.iter().filter(|it| it.1 != name).map(|it| it.2);
            let others = Vec::from_iter(others).join("\n");
            let mut paths = stage
                .files
                .keys()
                .filter(|path| !path.starts_with(self.root) && is_named(path, name))
                .peekable();
            paths.peek().is_some()
                && paths.all(|it| is_mounted(it) || !doubts::is_loaded(it, &others, has_own_main))
        };
        let (unused, read): (Vec<_>, Vec<_>) =
            self.texts.iter().copied().partition(|it| {
                it.0 == Source::Image && it.2.contains("server") && is_unused(it.1)
            });
        let name = unused.first()?.1;
        let mut servers = Servers::read(&read, self.variables, self.root);
        let pages = files::below(&stage.files, self.root)
            .filter(|it| *it.1 != files::Source::Directory)
            .map(|it| it.0);
        let built = ["index.html", "assets/index.js"]
            .map(Path::new)
            .into_iter()
            .filter(|_| !stage.outputs.is_empty());
        let mut pages = pages.chain(built).filter(|it| !super::privacy::is_exempt(it));
        pages.any(|it| servers.add(&self.root.join(it)).is_err()).then(|| name.to_owned())
    }
}
