//! Runs a Dockerfile's build scripts, each in a directory with its stage's files.
//!
//! After each, the Dockerfile is read again with the files that the script has left. Every later
//! instruction therefore applies to them as to any other file.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use skep_api::CollectMap;

use super::tree::{self, Trees};
use super::{Docker, IMAGE};
use crate::diagnostics::{Error, Report, Result, warnings};
use crate::facts::{Facts, Purpose};
use crate::formats::decode;
use crate::formats::dockerfile::Instruction;
use crate::formats::names::{self, DOCKERIGNORE};
use crate::formats::package::PACKAGE;
use crate::formats::script::Variables;
use crate::perform::Job;
use crate::perform::npm::{self, Built, Calls, Server};
use crate::plan::dockerfile::files::{self, Context, Files, Source};
use crate::plan::dockerfile::{Base, Layout, Results, Script, for_tools};
use crate::plan::packages::{Needs, Packages};
use crate::plan::scope;

/// All that is needed to read a Dockerfile again.
pub(super) struct Stages {
    pub(super) trees: Trees,
    name: String,
    instructions: Vec<Instruction>,
    context: PathBuf,
    files: Files,
    arguments: Variables,
    /// The private keys that the context's rules let pass.
    keys: BTreeSet<PathBuf>,
}

/// The image's stage after all scripts except the app's own, which the project's build runs.
pub(crate) struct LastStage<'a> {
    stages: &'a Stages,
    layout: &'a Layout,
    target: &'a str,
    outside: &'a Path,
    results: Results,
    /// The app's own script, with the results of the others among its files.
    script: Option<Rc<Script>>,
    pub(super) files: Files,
}

impl Stages {
    pub(super) fn new(
        trees: Trees,
        context: &Context<'_>,
        facts: &Facts,
        instructions: Vec<Instruction>,
    ) -> Self {
        let keys = facts.paths().filter(|it| facts.is_key(it)).map(Path::to_owned).collect();
        let (name, files, arguments) =
            (context.name.to_owned(), context.files.clone(), context.arguments.clone());
        Self { trees, name, instructions, context: facts.root.clone(), files, arguments, keys }
    }

    /// The context's rules have chosen these files, including any key that they name.
    /// An app with its own `script` is where that script's stage has it, as in a workspace.
    pub(super) fn write_image(
        &self,
        layout: &Layout,
        mut files: Files,
        script: Option<&Script>,
    ) -> Result<()> {
        let keys = files::below(&files, &layout.root)
            .filter(|it| matches!(it.1, Source::File(path) if self.keys.contains(path)));
        let rules =
            format!("!**{}", String::from_iter(keys.map(|it| format!("\n!{}", it.0.display()))));
        files.insert(layout.root.join(DOCKERIGNORE), Source::Text(rules));
        if let Some((script, source)) = script.zip(layout.source.as_ref()) {
            let own = files::moved(&files, &layout.root, source);
            files.retain(|_, _| *source == layout.root);
            files.extend(given(script).into_iter().chain(own));
        }
        self.trees.update(IMAGE, &files)
    }

    /// Also writes the image's tree, and to `outside` its files beside the project.
    pub(super) async fn run_scripts<'a>(
        &'a self,
        outer: &Job<'a>,
        job: &Job<'_>,
        layout: &'a Layout,
        outside: &'a Path,
    ) -> Result<LastStage<'a>> {
        let (results, script, files) = Default::default();
        let mut last = LastStage {
            stages: self,
            layout,
            target: outer.target,
            outside,
            results,
            script,
            files,
        };
        let own = layout.script.as_ref().map(|it| it.id);
        loop {
            let (files, pending) = last.read(job, &last.results)?;
            let Some(script) = pending.iter().find(|it| Some(it.id) != own) else {
                (last.files, last.script) = (files, pending.first().cloned());
                break;
            };
            let name = format!("script-{}", last.results.len());
            last.results.insert(script.id, self.run_script(job, &name, script, layout).await?);
        }
        let is_empty = files::below(&last.files, &layout.root).all(|it| *it.1 == Source::Directory);
        if is_empty && matches!(layout.base, Base::Site(_)) {
            return Err(Error::new(format!(
                "{}: {} gets no pages",
                layout.origin,
                layout.root.display()
            ))
            .hint("check that the build script writes the directory that is copied there"));
        }
        if !last.results.is_empty() && layout.base != Base::Compiled {
            let with_sources =
                last.script.as_ref().map(|it| layout.with_sources(last.files.clone(), it));
            let files = with_sources.unwrap_or_else(|| last.files.clone());
            self.write_image(layout, files, last.script.as_deref())?;
        }
        tree::write(&self.context, &layout.outside(last.files.clone()), outside)?;
        Ok(last)
    }

    async fn run_script(
        &self,
        job: &Job<'_>,
        name: &str,
        script: &Rc<Script>,
        layout: &Layout,
    ) -> Result<Files> {
        let given = given(script);
        self.trees.update(name, &given)?;
        let (directory, variables) =
            (self.trees.path(name, &script.directory), for_tools(&script.variables));
        let applies = |it: &&Rc<Script>| {
            let is_schema = |path: &&PathBuf| path.extension().is_some_and(|it| it == "prisma");
            let mut needed = it.files.keys().filter(is_schema);
            it.id < script.id && needed.all(|path| given.contains_key(path))
        };
        let calls = Calls {
            tree: self.trees.path(name, Path::new("/")),
            script: Some(script.clone()),
            generators: layout.generators.iter().filter(applies).cloned().collect(),
        };
        let docker = Docker { calls: Some(&calls), ..job.docker };
        let job = Job { context: &directory, variables: &variables, docker, ..*job };
        let facts = Facts::read(&directory, Purpose::Build, &scope::of_project(""))?;
        let packages = job.checked(|report| Packages::checked(&facts, Needs::Build, report))?;
        job.announce_as(&format!("the script `{}` ({})", script.name, script.origin));
        npm::build(&job, &script.name, &packages).await?;
        self.trees
            .list(name, Path::new("/"), &given)
            .map_err(|it| Error::io("read", &directory, &it))
    }
}

/// The files among which a script runs.
fn given(script: &Script) -> Files {
    script.files.clone().into_iter().chain(script.named.clone()).collect_map()
}

impl LastStage<'_> {
    fn read(&self, job: &Job<'_>, results: &Results) -> Result<(Files, Vec<Rc<Script>>)> {
        let Stages { name, instructions, context: root, files, arguments, .. } = self.stages;
        let read = |path: &Path| Some(decode(&std::fs::read(root.join(path)).ok()?));
        let (files, arguments, mut report) = (files.clone(), arguments.clone(), Report::default());
        // The plan has refused a missing source.
        let context = Context { name, files, arguments, read: &read, exists: &|_| true };
        let found =
            self.layout.with_results(&context, (instructions, self.target), results, &mut report);
        job.unknowns.append(&report.unknowns);
        found
    }

    /// The files of the last stage, now that the app's own script has run in the image's tree.
    fn finish(&self, job: &Job<'_>, script: &Script) -> Result<(Files, Files)> {
        let (root, given) = (&self.layout.root, given(script));
        let source = self.layout.source.as_ref().unwrap_or(root);
        let mut result = self.stages.trees.list(IMAGE, Path::new("/"), &given)?;
        // The tree also has the files that only later instructions add.
        let later = files::moved(&self.files, root, source);
        result.retain(|path, _| {
            let is_later =
                later.contains_key(path) || (source == root && self.files.contains_key(path));
            given.contains_key(path) || !is_later
        });
        let built = files::moved(&result, source, root);
        let mut results = self.results.clone();
        results.insert(script.id, result);
        Ok((self.read(job, &results)?.0, built))
    }

    /// Makes the copy of an app what the last stage has.
    pub(crate) fn apply(&self, job: &Job<'_>, app: &Built) -> Result<()> {
        let (Some(script), Some(_)) = (&self.script, &app.installed) else { return Ok(()) };
        let (root, copy, context) = (&self.layout.root, app.copy.path(), &self.stages.context);
        let (last, built) = self.finish(job, script)?;
        let top = Path::new("/");
        let project = Project::new(&last, root, files::moved(&built, root, top));
        let entry = top.join(&app.entry);
        let is_moved =
            !project.files.contains_key(&entry) && !app.entry.starts_with("node_modules");
        let mut files = if app.complete.is_some() {
            for path in project.withdrawn(&app.server) {
                skep_durable::remove_if_exists(&copy.join(path))?;
            }
            project.added(&app.server)
        } else if is_moved && !project.built.get(&entry).is_some_and(|it| project.keeps(it)) {
            let text = format!(
                "the last stage lacks {}, so the image has its build stage's files",
                app.entry
            );
            return job.list(&script.origin, text, warnings::BUILD_STAGE);
        } else {
            tree::clear(copy)?;
            project.all(&app.server, is_moved)
        };
        let is_omitted = |name: &str| {
            names::is_private(name) || names::is_clutter(name) || names::is_generated(name)
        };
        files.retain(|path, _| {
            !path.starts_with("/.next/cache")
                && !path.iter().any(|it| is_omitted(&it.to_string_lossy()))
        });
        tree::write(context, &files, copy)?;
        tree::clear(self.outside)?;
        tree::write(context, &self.layout.outside(last), self.outside)
    }
}

/// An app's directory after its script and in the last stage, each as if it were the root.
struct Project {
    built: Files,
    files: Files,
    /// The sources of the last stage's files, also outside that directory.
    kept: BTreeSet<PathBuf>,
}

impl Project {
    fn new(last: &Files, root: &Path, built: Files) -> Self {
        let kept = last.values().filter_map(Source::path).cloned().collect();
        Self { built, files: files::moved(last, root, Path::new("/")), kept }
    }

    fn keeps(&self, source: &Source) -> bool {
        source.path().is_none_or(|path| self.kept.contains(path))
    }

    /// The public files of a complete server that the last stage lacks. The framework has chosen the others.
    fn withdrawn(&self, server: &Server) -> Vec<PathBuf> {
        let (top, names) = match server.assets {
            [] => (Path::new("/").join(&server.directory), &["public"][..]),
            assets => ("/".into(), assets),
        };
        let all = files::below(&self.built, &top).filter(|it| !self.keeps(it.1)).map(|it| it.0);
        all.filter(|path| names.iter().any(|it| path.starts_with(it))).map(Path::to_owned).collect()
    }

    /// The files that a later instruction has added or replaced, by their paths in a complete server.
    fn added(&self, server: &Server) -> Files {
        let (mut files, top) = (self.files.clone(), Path::new("/").join(&server.directory));
        files.retain(|path, it| {
            it.path().is_some_and(|it| it.is_relative()) && self.built.get(path) != Some(&*it)
        });
        let inner = files::moved(&files, &top, Path::new("/"));
        files.into_iter().filter(|it| !it.0.starts_with(&top)).chain(inner).collect_map()
    }

    /// The files of any other app. The plan has named its programs by the places where the script writes them.
    fn all(&self, server: &Server, is_moved: bool) -> Files {
        let (mut files, top) = (self.built.clone(), Path::new("/"));
        files.retain(|path, it| *path == top.join(PACKAGE) || (is_moved && self.keeps(it)));
        files.extend(self.files.clone());
        for name in server.assets {
            let place = top.join(&server.directory).join(name);
            files.extend(files::moved(&files, &top.join(name), &place));
        }
        files
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `PATH=SOURCE`, where a source with a slash is a script's output.
    fn project(built: &str, last: &str) -> Project {
        let files = |text: &str| {
            let pairs = text.split(' ').filter_map(|it| it.split_once('='));
            Files::from_iter(pairs.map(|it| (Path::new("/").join(it.0), Source::File(it.1.into()))))
        };
        Project::new(&files(last), Path::new("/"), files(built))
    }

    #[test]
    fn nitro_keeps_the_public_files_that_the_last_stage_has() {
        let server = Server { directory: ".output".into(), assets: &[] };
        let project = project(
            "public/a=a .output/public/a=/a .output/public/a.map=/map .output/server/b=/b",
            ".output/public/a=/a .output/public/live=live",
        );
        assert_eq!(project.withdrawn(&server), [Path::new("public/a.map")]);
        assert!(project.added(&server).keys().eq([Path::new("/public/live")]));
    }

    #[test]
    fn next_has_its_assets_beside_its_server() {
        let server = Server { directory: "alone".into(), assets: &["public"] };
        let project = project("public/a=a public/b=b alone/s.js=/s", "public/a=a s.js=/s");
        assert_eq!(project.withdrawn(&server), [Path::new("public/b")]);
        let expected = ["/alone/public/a", "/alone/s.js", "/public/a", "/s.js"].map(Path::new);
        assert!(project.all(&server, true).keys().eq(expected));
    }
}
