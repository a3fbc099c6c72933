//! Finds the pages in a web server's image.

use std::path::Path;

use super::files::{self, Context, Source};
use super::start::Invocation;
use super::{Layout, PROXY_HINT, privacy};
use crate::diagnostics::{Error, Report, Result, warnings};
use crate::formats::names::INDEX;
use crate::formats::package::PACKAGE;

impl Layout {
    pub(super) fn find_site(
        &mut self,
        context: &Context<'_>,
        service: &Invocation,
        report: &mut Report,
    ) -> Result<()> {
        let server = privacy::read(context, &self.stage, service, report);
        let is_built = |root: &Path| self.outputs.iter().any(|it| root.starts_with(&it.to));
        let root = server.root.filter(|it| privacy::has_pages(&self.stage, it) || is_built(it));
        self.root = root.ok_or_else(|| {
            let (origin, image) = (&self.origin, &self.stage.image);
            Error::new(format!("{origin}: {image} gets no pages, and Skep runs no proxy"))
                .hint(PROXY_HINT)
        })?;
        for (origin, name) in &server.settings.unapplied {
            let effect = if name.ends_with("_pass") {
                warnings::UNROUTED
            } else {
                warnings::UNAPPLIED_HEADER
            };
            report.unknown(origin, format!("`{name}` does not apply"), effect);
        }
        // The pages are finished, so no build script may run among them.
        self.files.remove(&self.root.join(PACKAGE));
        let pages = files::below(&self.files, &self.root).filter(|it| *it.1 != Source::Directory);
        let built = self.outputs.first().map(|_| Path::new(INDEX));
        self.path_rules =
            server.rules.check(&Vec::from_iter(pages.map(|it| it.0).chain(built)), report);
        self.target.1 = if server.settings.has_fallback { "spa:." } else { "static:." }.to_owned();
        Ok(())
    }
}
