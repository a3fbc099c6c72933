//! Finds the pages in a web server's image.

use std::path::{Path, PathBuf};

use super::files::{self, Context, Source};
use super::start::Invocation;
use super::{Base, Layout, PROXY_HINT, privacy};
use crate::diagnostics::{Error, Origin, Report, Result};
use crate::formats::package::PACKAGE;
use crate::formats::proxy::nginx;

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
            report.warn(
                &Origin::file(&name),
                "only `root` and `try_files` apply; put other rules in `_headers` and `_redirects`",
            );
            for (number, line) in (1..).zip(text.lines()) {
                for directive in line.split('#').take(1).flat_map(nginx::directives) {
                    let origin = Origin::line(&name, number);
                    match directive.words()[..] {
                        ["root", path] => {
                            roots.push(files::absolute(Path::new("/"), path.trim_matches('"')))
                        }
                        ["try_files" | "error_page", ref rest @ ..]
                            if rest.contains(&"/index.html") =>
                        {
                            kind = "spa"
                        }
                        [name @ ("proxy_pass" | "uwsgi_pass" | "fastcgi_pass"), ..] => {
                            let fix = "`x-skep.routes` replaces it";
                            report.skip(&origin, format!("`{name}` does not apply; {fix}"));
                        }

                        _ => {}
                    }
                }
            }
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
            self.path_rules =
                privacy::refuse_rules(context, &self.stage, Some(&self.root), service, report)?;
        }
        let mut pages =
            files::below(&self.files, &self.root).filter(|it| *it.1 != Source::Directory);
        pages.try_for_each(|it| self.path_rules.check(it.0))
    }
}
