//! Which directories are read for a build. One that no image can contain may be huge, and is skipped.

use std::cell::OnceCell;
use std::path::{Path, PathBuf};

use super::files::{Content, Selector};
use super::site::DIRECTORIES;
use super::wrangler::Wrangler;
use super::{component, instance};
use crate::facts::Facts;
use crate::formats::names::{self, INDEX};
use crate::formats::{normalized, spin};

/// Dependencies are installed from it even if it is ignored.
const REQUIREMENTS: &str = "requirements";

/// The predicate with which a project is read. `target` is that of the build.
pub(crate) fn of_project(target: &str) -> impl Fn(&Facts, &Path) -> bool {
    let named_sites = OnceCell::new();
    move |facts, path| {
        // Their own tools read their sources.
        let has_own_tool = [spin::MANIFEST, "Cargo.toml"].iter().any(|name| facts.has_file(name));
        if !facts.has_directory(path) || component::has_settings(path) {
            return true;
        } else if has_own_tool && (target.is_empty() || target.ends_with(".wasm")) {
            return false;
        }
        let named: &Vec<PathBuf> = named_sites.get_or_init(|| named(facts, target));
        let usual = DIRECTORIES[1..].iter().chain(&["www"]).map(Path::new);
        let usual = usual.filter(|site| *site == path || facts.has_file(site.join(INDEX)));
        path == Path::new(REQUIREMENTS)
            || path.ends_with(instance::NAME)
            || named.iter().map(PathBuf::as_path).chain(usual).any(|it| is_of_site(facts, it, path))
            || Selector::may_need(facts, path, Content::Sources)
    }
}

/// The predicate for the files beside a Rust server, if need be with the ignored directories that may have its databases.
pub(crate) fn of_server(has_databases: bool) -> impl Fn(&Facts, &Path) -> bool {
    let usual = of_project(component::CARGO);
    move |facts, path| (has_databases && names::is_for_databases(path)) || usual(facts, path)
}

/// The predicate for a site at `root` that a script has just written.
pub(crate) fn of_site(root: &Path) -> impl Fn(&Facts, &Path) -> bool {
    move |facts, path| {
        !facts.has_directory(path)
            || is_of_site(facts, root, path)
            || Selector::may_need(facts, path, Content::Output)
    }
}

/// The predicate for a site outside its project, whose ignore files are not the ones that count.
pub(crate) fn whole(facts: &Facts, path: &Path) -> bool {
    !facts.is_generated(path)
        && !names::is_private(&path.file_name().unwrap_or_default().to_string_lossy())
}

/// The predicate for a project's own files, without its directories.
pub(crate) fn top_level(facts: &Facts, path: &Path) -> bool {
    !facts.has_directory(path)
}

fn named(facts: &Facts, target: &str) -> Vec<PathBuf> {
    let of_target = target.strip_prefix("static:").or(target.strip_prefix("spa:"));
    let site = Wrangler::find(facts).and_then(|wrangler| wrangler.site(&facts.package));
    let names = of_target.map(str::to_owned).into_iter().chain(site.and_then(|it| it.0.directory));
    names.map(|name| normalized(Path::new(&name))).collect()
}

/// A site's directory is often ignored, because it is a build's output.
fn is_of_site(facts: &Facts, site: &Path, directory: &Path) -> bool {
    let real = facts.resolve(site).unwrap_or_else(|| site.to_owned());
    site.starts_with(directory)
        || real.starts_with(directory)
        || (directory.starts_with(&real) && real.parent().is_some() && whole(facts, directory))
}
