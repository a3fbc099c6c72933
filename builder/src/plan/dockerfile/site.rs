//! Finds the pages in a web server's image.

use std::path::{Path, PathBuf};

use super::files::{self, Context, Source};
use super::start::Invocation;
use super::{Base, Layout, PROXY_HINT, privacy};
use crate::diagnostics::{Effect, Error, Origin, Report, Result};
use crate::formats::package::PACKAGE;
use crate::formats::proxy::nginx::{self, has_fallback};

/// Those of nginx, and then those of Apache.
const RESPONSE_RULES: [&str; 8] = [
    "add_header",
    "return",
    "rewrite",
    "sub_filter",
    "Header",
    "ProxyPass",
    "Redirect",
    "RewriteRule",
];
const UNROUTED: Effect = Effect::new(
    "those requests reach the other service only through a route",
    "unless it has one, run `skep up --write-override`, or add `x-skep.routes`",
);
const UNAPPLIED: Effect = Effect::new(
    "the site's responses lack that change",
    "put the rule in `_headers` or `_redirects`",
);

impl Layout {
    pub(super) fn find_site(
        &mut self,
        context: &Context<'_>,
        usual: &str,
        report: &mut Report,
    ) -> Result<()> {
        let (mut roots, mut kind) = (Vec::new(), "static");
        let settings = self
            .files
            .keys()
            .filter(|it| it.starts_with("/etc") || it.starts_with("/usr/local/apache2/conf"));
        for (name, text) in settings.filter_map(|path| context.text(&self.files, path)) {
            kind = if has_fallback(&text) { "spa" } else { kind };
            for (number, line) in (1..).zip(text.lines()) {
                for directive in line.split('#').take(1).flat_map(nginx::directives) {
                    let origin = Origin::line(&name, number);
                    match directive.words()[..] {
                        ["root", path] => {
                            roots.push(files::absolute(Path::new("/"), path.trim_matches('"')))
                        }
                        [name @ ("proxy_pass" | "uwsgi_pass" | "fastcgi_pass"), ..] => {
                            report.unknown(&origin, format!("`{name}` does not apply"), UNROUTED);
                        }
                        [name, ..] if RESPONSE_RULES.contains(&name) => {
                            report.unknown(&origin, format!("`{name}` does not apply"), UNAPPLIED);
                        }
                        _ => {}
                    }
                }
            }
        }
        // nginx's image runs these at each start, often to write settings for the pages.
        for (name, _) in files::below(&self.files, Path::new("/docker-entrypoint.d"))
            .filter(|it| *it.1 != Source::Directory)
        {
            report.skip(&self.origin, format!("the start script {} does not run", name.display()));
        }
        let has_pages = |root: &PathBuf| {
            files::below(&self.files, root).any(|it| *it.1 != Source::Directory)
                || self.outputs.iter().any(|it| it.to.starts_with(root))
        };
        self.root = roots.into_iter().chain([usual.into()]).find(has_pages).ok_or_else(|| {
            Error::new(format!(
                "{}: {} gets no pages, and Skep runs no proxy",
                self.origin, self.stage.image
            ))
            .hint(PROXY_HINT)
        })?;
        // The pages are finished, so no build script may run among them.
        self.files.remove(&self.root.join(PACKAGE));
        self.target.1 = format!("{kind}:.");
        Ok(())
    }

    /// Fails if the server's settings keep visitors from a file that a site would serve.
    pub(crate) fn refuse_protection(
        &mut self,
        context: &Context<'_>,
        service: Option<&Invocation>,
        report: &mut Report,
    ) -> Result<()> {
        if let Base::Site(_) = self.base {
            let mut mounted = service.iter().flat_map(|it| &it.settings);
            if mounted.any(|it| it.1.as_deref().is_some_and(has_fallback)) {
                "spa:.".clone_into(&mut self.target.1);
            }
            self.path_rules =
                privacy::refuse_rules(context, &self.stage, Some(&self.root), service, report)?;
        }
        let mut pages =
            files::below(&self.files, &self.root).filter(|it| *it.1 != Source::Directory);
        pages.try_for_each(|it| self.path_rules.check(it.0))
    }
}
