//! Finds libraries among the other components of a Cargo workspace or wash project.
//!
//! | an open import is exported by | result |
//! |---|---|
//! | one component, or those that its labels name | they become libraries, whose imports are sought too |
//! | several | a question, or an error with the entries for `libraries` |
//! | none, but a component did not build | that error |
//! | none | it stays open |

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use skep_api::{ComposedPart, PartRole, TriggerKind};
use skep_images::{interfaces_of, labels_of};
use wac_graph::types::are_semver_compatible;

use super::Loaded;
use crate::diagnostics::{Error, Result, warnings};
use crate::facts::{Facts, Purpose};
use crate::formats::digest_of;
use crate::perform::cargo::members;
use crate::perform::{Artifact, Docker, Job, ask, transcript};
use crate::plan::component::siblings::{SIBLINGS_MAX, is_handler, needs_component, offers};
use crate::plan::component::wash::Wash;
use crate::plan::marker;

thread_local! {
    /// By service and import, so that `skep up --watch` asks only once.
    static ANSWERS: RefCell<BTreeMap<(String, String), String>> =
        const { RefCell::new(BTreeMap::new()) };
}

struct Sibling {
    /// As `libraries` would list it.
    entry: String,
    wasm: Vec<u8>,
    exports: Vec<String>,
}

#[derive(Default)]
struct Siblings {
    all: Vec<Sibling>,
    failure: Option<Error>,
    has_workspace: bool,
}

/// The libraries that `parts` need besides. Paths in the compose file start at `directory`.
pub(super) async fn find(job: &Job<'_>, parts: &[Loaded], directory: &Path) -> Result<Vec<Loaded>> {
    let mut found = Vec::<Loaded>::new();
    let (mut siblings, mut seen) = (Siblings::default(), BTreeSet::new());
    while let Some(import) = open_import(job, parts, &found, &seen) {
        Box::pin(siblings.seek(job, &parts[0].1, &import, directory)).await;
        let users = parts.iter().chain(&found).flat_map(|(_, wasm)| labels_of(wasm));
        let labels = Vec::from_iter(users.filter(|it| it.1 == import).map(|it| it.0.to_owned()));
        let mut offering = candidates(&siblings.all, &import);
        if offering.iter().any(|it| labels.contains(&super::label_of(&it.entry))) {
            offering.retain(|it| labels.contains(&super::label_of(&it.entry)));
        } else if offering.len() > 1 {
            offering = vec![offering[choose(job, &import, &offering).await?]];
        }
        if let Some(failure) = siblings.failure.as_ref().filter(|_| offering.is_empty()) {
            return Err(failure.clone());
        }
        for Sibling { entry, wasm, .. } in offering {
            job.inform(&format!("Composing {} with {entry}, which exports {import}", job.name));
            let (name, component) = (ComposedPart::name_of(entry), digest_of(wasm));
            let part = ComposedPart { role: PartRole::Library, name, image: None, component };
            found.push((part, wasm.clone()));
        }
        seen.insert(import);
    }
    Ok(found)
}

/// An import that no library fills yet. A library or middleware that is built for use in other
/// services keeps the imports that those fill.
fn open_import(
    job: &Job<'_>,
    parts: &[Loaded],
    found: &[Loaded],
    seen: &BTreeSet<String>,
) -> Option<String> {
    let read = |(part, wasm): &Loaded| (part.role, interfaces_of(wasm).unwrap_or_default());
    let all = Vec::from_iter(parts.iter().chain(found).map(read));
    let (_, (_, own)) = all.first()?;
    if job.docker.service.is_none() && TriggerKind::is_library(own) {
        return None;
    }
    let is_generated = job.docker.service.is_some_and(|it| it.is_generated);
    let is_filled = |import: &str| {
        all.iter().any(|(role, (_, exports))| *role == PartRole::Library && offers(exports, import))
    };
    let mut imports = all.iter().flat_map(|(role, (imports, _))| {
        let may_wrap = is_generated && *role == PartRole::Main;
        imports.iter().filter(move |import| may_wrap || !is_handler(import))
    });
    imports.find(|it| needs_component(it) && !seen.contains(*it) && !is_filled(it)).cloned()
}

/// Those with a compatible version, or else with any, which the composition then explains.
fn candidates<'a>(all: &'a [Sibling], import: &str) -> Vec<&'a Sibling> {
    let fits = |it: &&Sibling| it.exports.iter().any(|name| are_semver_compatible(name, import));
    match Vec::from_iter(all.iter().filter(fits)) {
        fitting if !fitting.is_empty() => fitting,
        _ => all.iter().filter(|it| offers(&it.exports, import)).take(1).collect(),
    }
}

impl Siblings {
    /// Reads the files of wash's `dev.components`, and if none has `import`, builds the workspace's
    /// other libraries. Each happens once.
    async fn seek(&mut self, job: &Job<'_>, main: &[u8], import: &str, directory: &Path) {
        if self.has_workspace {
            return;
        }
        let own = interfaces_of(main);
        let sibling = |path: &Path, wasm: Vec<u8>| {
            let interfaces = interfaces_of(&wasm).filter(|it| Some(it) != own.as_ref())?;
            Some(Sibling { entry: relative(directory, path), wasm, exports: interfaces.1 })
        };
        if self.all.is_empty() {
            let read = |file: PathBuf| sibling(&file, std::fs::read(&file).ok()?);
            self.all.extend(wash_files(job).into_iter().filter_map(read));
        }
        if self.all.iter().any(|it| offers(&it.exports, import)) {
            return;
        }
        self.has_workspace = true;
        let manifests = members::libraries(job).await;
        if manifests.len() > SIBLINGS_MAX {
            return (job.note)(&warnings::too_many_libraries(SIBLINGS_MAX, import));
        } else if !manifests.is_empty() {
            job.inform(&format!("Building the workspace's other components, to find {import}"));
        }
        let mut built = Vec::new();
        for manifest in &manifests {
            let context = manifest.parent().unwrap_or(manifest);
            let (name, docker) = (relative(directory, context), Docker::new("", None));
            let member = Job { name: &name, context, target: "", docker, services: &[], ..*job };
            match Box::pin(Job { is_quiet: true, may_ask: false, ..member }.run_project()).await {
                Ok(Artifact::Component(wasm)) => built.extend(sibling(context, wasm)),
                // Any other may be a native library.
                Err(error) if members::has_bindings(manifest) => self.failure = Some(error),
                _ => {}
            }
        }
        // Such a file is an earlier build of the member.
        self.all.retain(|file| built.iter().all(|member| member.exports != file.exports));
        self.all.extend(built);
    }
}

fn wash_files(job: &Job<'_>) -> Vec<PathBuf> {
    let facts = Facts::read(job.context, Purpose::Survey, &marker::wants).ok();
    let wash = facts.and_then(|facts| Wash::find(&facts).ok()?);
    let path = |file: &str| crate::perform::component::in_target_directory(job, "", file);
    wash.iter().flat_map(Wash::component_files).map(path).collect()
}

/// `path` from `directory`, beginning with a dot.
fn relative(directory: &Path, path: &Path) -> String {
    let [from, to] = [directory, path].map(|it| it.canonicalize().unwrap_or_else(|_| it.into()));
    let shared = from.iter().zip(&to).take_while(|(a, b)| a == b).count();
    let rest = PathBuf::from_iter(to.iter().skip(shared));
    match from.iter().count() - shared {
        0 => format!("./{}", rest.display()),
        up => format!("{}{}", "../".repeat(up), rest.display()),
    }
}

async fn choose(job: &Job<'_>, import: &str, offering: &[&Sibling]) -> Result<usize> {
    let (name, all) = (job.name, Vec::from_iter(offering.iter().map(|it| it.entry.clone())));
    let key = (name.to_owned(), import.to_owned());
    let earlier = ANSWERS.with_borrow(|answers| answers.get(&key).cloned());
    if let Some(index) = all.iter().position(|it| Some(it) == earlier.as_ref()) {
        return Ok(index);
    }
    let (service, file) = match job.docker.service {
        Some(service) if service.is_generated => (name, "a compose.yaml from `skep stack config`"),
        Some(_) => (name, "the compose file"),
        None => ("web", "a compose file"),
    };
    let entry =
        |it: &String| format!("`services: {{{service}: {{x-skep: {{libraries: [{it}]}}}}}}`");
    let entries = Vec::from_iter(all.iter().map(entry));
    let open = Error::new(format!("cannot build {name}: several components export {import}"))
        .hint(format!("add one to {file}: {}", entries.join(" or ")));
    if !job.may_ask {
        return Err(open);
    }
    transcript::turn().await?;
    let (subject, what) = (format!("for {name}"), format!("components that export {import}"));
    let index = ask(job.note, &subject, &what, &all).await.ok_or(open)?;
    (job.note)(&format!("In {file}, {} skips this question", entries[index]));
    ANSWERS.with_borrow_mut(|answers| answers.insert(key, all[index].clone()));
    Ok(index)
}
