//! Builds a Rust project and finds the component among Cargo's artifacts.

mod adapt;
pub(super) mod members;
mod optional;

use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde_json::Value;
use skep_api::OrderBy;
use tokio::process::Command;

use super::component::{self, toolchain};
use super::tools::{execute, read};
use super::{Artifact, INSTALL_RUST_TARGET, Job, Unchanged, sources};
use crate::diagnostics::{Error, Result};
use crate::facts::{Facts, Purpose};
use crate::plan::component::CARGO;
use crate::plan::component::wash::Wash;
use crate::plan::{Request, marker, rust, scope};

/// Reaches `examples/http/server/Cargo.toml`.
const NESTING_MAX: usize = 4;
const TARGET: &str = "wasm32-wasip2";
const PLAIN: &str = "build --release --target wasm32-wasip2";
const WITH_BINDINGS: &str = "component build --release";

/// A Cargo target that can be a component.
#[derive(Clone)]
struct Built {
    name: String,
    is_library: bool,
    /// Its `.wasm` file or, before the build, its package's manifest.
    file: PathBuf,
    /// Cargo's arguments for it, if it is an example.
    example: Option<String>,
}

struct Program {
    component: Vec<u8>,
    /// It was written for Linux.
    is_adapted: bool,
}

/// A program that was written for Linux may read the project's files. A Dockerfile chooses those itself.
pub(super) async fn artifact(job: &Job<'_>, facts: &Facts, of: Request<'_>) -> Result<Artifact> {
    let Program { component, is_adapted } = Box::pin(build(job, facts)).await?;
    if !is_adapted || job.docker.placement.is_some() {
        return Ok(Artifact::Component(component));
    }
    let facts = Facts::read(&facts.root, Purpose::Build, &scope::of_server(job.is_development))?;
    let of = Request { starts_from_local_data: job.is_development, ..of };
    sources::with_data(job, &facts, of, component, rust::is_data)
}

async fn build(job: &Job<'_>, facts: &Facts) -> Result<Program> {
    let manifest = facts.text(CARGO).unwrap_or_default();
    let manifest: Value = toml::from_str(&manifest).unwrap_or_default();
    let is_workspace = manifest["workspace"]["members"].is_array();
    // The services of a compose file share one build of the workspace, with its features.
    if is_workspace && is_alone(job, facts) {
        let mut all = match targets(job, facts, &facts.root).await {
            Some(all) if all.is_empty() => nested(job, facts).await,
            all => all.unwrap_or_default(),
        };
        if job.target.is_empty() {
            let defaults = manifest["workspace"]["default-members"].as_array();
            let paths = defaults.into_iter().flatten().filter_map(Value::as_str);
            let paths = Vec::from_iter(paths.map(|it| facts.root.join(it).join(CARGO)));
            let has_default = all.iter().any(|it| paths.contains(&it.file));
            all.retain(|it| if has_default { paths.contains(&it.file) } else { !is_helper(it) });
        }
        // Among packages, a library is as likely to be a part as the app.
        if all.iter().any(|it| it.file != all[0].file) {
            all.iter_mut().for_each(|it| it.is_library = false);
        }
        return build_member(job, facts, all).await;
    }
    if facts.has_directory("examples") {
        let mut all = targets(job, facts, &facts.root).await.unwrap_or_default();
        all.retain(|it| is_workspace || it.file == facts.root.join(CARGO));
        all.retain(|it| job.target.is_empty() || it.name == job.target.replace('_', "-"));
        if !all.is_empty() && all.iter().all(|it| it.example.is_some()) {
            return build_member(job, facts, all).await;
        }
    }
    // Adapting tokio for a native member would change the component's build, or refuse it.
    let whole = adapt::Choice { manifest: &facts.root.join(CARGO), arguments: Vec::new() };
    if is_workspace && whole.packages(job).await.is_ok_and(|it| rust::is_native(&it)) {
        let mut all = targets(job, facts, &facts.root).await.unwrap_or_default();
        let (has_several, started) =
            (all.len() > 1, job.docker.start.and_then(|it| it.binary.as_deref()));
        let wanted =
            [job.target, job.name, started.unwrap_or_default()].map(|it| it.replace('_', "-"));
        all.retain(|it| !is_helper(it) || wanted.contains(&it.name));
        if has_several && preferred(job.name, job.target, &all).is_some() {
            return build_member(job, facts, all).await;
        }
    }
    match build_package(job, facts, None).await {
        // The other members may be native programs.
        Err(error) if is_workspace && error.hint.is_none() => {
            let all = targets(job, facts, &facts.root).await.unwrap_or_default();
            if all.len() < 2 || preferred(job.name, job.target, &all).is_none() {
                return Err(error);
            }
            (job.note)("Trying again without the workspace's other members");
            build_member(job, facts, all).await
        }
        built => built,
    }
}

/// By convention, these members of a workspace are tools beside the app. SeaORM creates `migration`.
fn is_helper(target: &Built) -> bool {
    ["migration", "xtask"].contains(&target.name.as_str())
}

/// Has Cargo write the tables from which a trap gets its lines, unless the user decides that.
pub(super) fn keep_lines(job: &Job<'_>, command: &mut Command) {
    let settings = [
        ("CARGO_PROFILE_RELEASE_DEBUG", "line-tables-only"),
        ("CARGO_PROFILE_RELEASE_STRIP", "none"),
    ];
    if job.is_development && settings.iter().all(|(name, _)| job.variable(name).is_none()) {
        command.envs(settings);
    }
}

/// Whether `Cargo.toml` stands in for a compose file. Any other project builds as under 0.5.0.
fn is_alone(job: &Job<'_>, facts: &Facts) -> bool {
    job.docker.service.is_some_and(|service| service.is_generated)
        && marker::find(facts).is_some_and(|name| name == CARGO)
}

async fn build_member(job: &Job<'_>, facts: &Facts, all: Vec<Built>) -> Result<Program> {
    // The build reports why there are none.
    if all.is_empty() {
        return build_package(job, facts, None).await;
    }
    let Built { name, file, example, .. } = choose(job, facts, all).await?;
    let job = &Job { target: &name, ..*job };
    let Some(arguments) = example else { return build_package(job, facts, Some(&file)).await };
    job.inform(&format!("Using the example {name}"));
    Box::pin(run(job, facts, &format!("{PLAIN} {arguments}"), Some(&file))).await
}

/// cargo-component is needed only if the bindings that it writes are missing or outdated.
async fn build_package(job: &Job<'_>, facts: &Facts, member: Option<&Path>) -> Result<Program> {
    let manifest = member.map_or_else(|| job.context.join(CARGO), Path::to_owned);
    let has = |name: &str, needle: &str| {
        std::fs::read_to_string(manifest.with_file_name(name)).is_ok_and(|it| it.contains(needle))
    };
    let has_bindings = has(CARGO, "metadata.component")
        && ["src/lib.rs", "src/main.rs"].iter().any(|name| has(name, "mod bindings;"));
    if !has_bindings {
        toolchain::fetch_wit(job, facts).await;
    }
    let has_tool = has_bindings && toolchain::is_installed(job, "cargo-component");
    if has_tool && is_alone(job, facts) {
        return Box::pin(run(job, facts, WITH_BINDINGS, member)).await;
    } else if has_bindings && has("src/bindings.rs", "") {
        job.inform("Using src/bindings.rs as it is; `cargo component bindings` renews it");
    }
    match Box::pin(run(job, facts, PLAIN, member)).await {
        Err(_) if has_tool => {
            (job.note)("Trying again with cargo-component, which writes the bindings");
            Box::pin(run(job, facts, WITH_BINDINGS, member)).await
        }
        Err(error) if has_bindings && !has("src/bindings.rs", "") => Err(error.hint(
            "cargo-component writes src/bindings.rs; install it with \
             `cargo install --locked cargo-component`",
        )),
        built => built,
    }
}

async fn run(job: &Job<'_>, facts: &Facts, line: &str, member: Option<&Path>) -> Result<Program> {
    if line.starts_with(PLAIN) {
        check_target(job).await?;
    }
    let mut cargo = command(job, line);
    let manifest = &member.map_or_else(|| job.context.join(CARGO), Path::to_owned);
    let features = optional::features(manifest).into_iter().map(|it| format!("--features={it}"));
    let mut arguments = Vec::from_iter(features);
    cargo.args(&arguments);
    arguments.extend(line.split(' ').map(str::to_owned));
    let mut adapted = None;
    if line.starts_with(PLAIN) {
        adapted = Box::pin(adapt::prepare(job, &adapt::Choice { manifest, arguments }, &mut cargo))
            .await
            .map_err(|error| error.within(&format!("cannot build {}", job.name)))?;
    }
    let is_adapted = adapted.is_some();
    cargo.args(["--message-format", "json-render-diagnostics"]);
    cargo.args(job.is_quiet.then_some("--quiet"));
    if let Some(manifest) = adapted.as_deref().or(member) {
        cargo.arg("--manifest-path").arg(manifest);
    }
    keep_lines(job, &mut cargo);
    // `cargo clean` would also delete what other projects keep in a shared directory.
    let fresh = (job.unchanged == Unchanged::Rebuild).then(tempfile::tempdir).transpose()?;
    if let Some(directory) = &fresh {
        cargo
            .arg("--target-dir")
            .arg(directory.path())
            .env("CARGO_BUILD_BUILD_DIR", directory.path());
    }
    let output = execute(&mut cargo, &install()).await?;
    if !output.status.success() {
        let hint = toolchain::hint(job, facts, line).await;
        let hint = hint.or_else(|| is_adapted.then(|| adapt::HINT.to_owned()));
        return Err(Error { hint, ..job.failure("cargo", &output) });
    }
    let all = String::from_utf8_lossy(&output.stdout).lines().filter_map(built).collect();
    Ok(Program { component: read(&choose(job, facts, all).await?.file)?, is_adapted })
}

/// Fails before Cargo downloads crates and compiles their macros, if the standard library is missing.
async fn check_target(job: &Job<'_>) -> Result<()> {
    if !lacks_target(job, TARGET).await {
        return Ok(());
    }
    // Cargo's settings may choose another compiler or build the library, so an empty crate decides.
    let probe = tempfile::tempdir()?;
    let manifest =
        "package = { name = 'probe', version = '0.0.0' }\nlib.path = 'lib.rs'\n[workspace]";
    std::fs::write(probe.path().join(CARGO), manifest)?;
    std::fs::write(probe.path().join("lib.rs"), "")?;
    let mut cargo = command(job, &format!("check --message-format json --target {TARGET}"));
    cargo.arg("--manifest-path").arg(probe.path().join(CARGO)).stderr(Stdio::null());
    let messages = cargo.output().await.map(|output| output.stdout).unwrap_or_default();
    // rustc's code for a crate that it cannot find. The build itself reports any other failure.
    if !String::from_utf8_lossy(&messages).contains(r#""code":"E0463""#) {
        return Ok(());
    }
    let text = format!("cannot build {}: Rust's target {TARGET} is not installed", job.name);
    Err(Error::new(text).hint(job.install_hint(INSTALL_RUST_TARGET)))
}

fn install() -> String {
    format!("install Rust from https://rustup.rs, then run `{INSTALL_RUST_TARGET}`")
}

fn command(job: &Job<'_>, line: &str) -> Command {
    let mut cargo = job.command(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(line.split(' ')).stdout(Stdio::piped());
    cargo
}

/// The targets of the workspace that has `directory`, if Cargo can list them.
async fn targets(job: &Job<'_>, facts: &Facts, directory: &Path) -> Option<Vec<Built>> {
    let mut cargo = command(job, "metadata --no-deps --format-version 1");
    let output = cargo.current_dir(directory).output().await.ok()?;
    let metadata = serde_json::from_slice(&output.stdout).ok()?;
    Some(candidates(&metadata, &facts.root.join(CARGO), job.target))
}

/// The targets of the packages that lie within a workspace without being its members.
async fn nested(job: &Job<'_>, facts: &Facts) -> Vec<Built> {
    let walk = ignore::WalkBuilder::new(&facts.root).max_depth(Some(NESTING_MAX)).build();
    let paths = walk.flatten().map(ignore::DirEntry::into_path);
    let mut all = Vec::new();
    for manifest in Vec::from_iter(paths.filter(|path| path.ends_with(CARGO))) {
        let found = targets(job, facts, &manifest.with_file_name("")).await;
        all.extend(found.into_iter().flatten().filter(|it| it.file == manifest));
    }
    all
}

/// The examples of the package `own` count if it is only a library, or if a target is named.
fn candidates(metadata: &Value, own: &Path, target: &str) -> Vec<Built> {
    let mut all = Vec::new();
    for package in metadata["packages"].as_array().into_iter().flatten() {
        let targets = Vec::from_iter(package["targets"].as_array().into_iter().flatten());
        // Cargo does not build a binary whose features are off.
        let is_optional = |it: &Value| it["kind"][0] == "bin" && !has_features(package, it);
        let has_other = target.is_empty()
            && targets.iter().any(|it| it["kind"][0] == "bin" && !is_optional(it));
        let targets = targets.into_iter().filter(|it| !(has_other && is_optional(it)));
        all.extend(targets.filter_map(|it| candidate(it, package["manifest_path"].as_str()?)));
    }
    let has_program = all.iter().any(|it| it.file == own && it.example.is_none());
    all.retain(|it| {
        it.example.is_none() || (it.file == own && !(has_program && target.is_empty()))
    });
    all.order_by_key(|it| it.example.is_some());
    all
}

/// Whether a package's default features may include those that its target requires.
fn has_features(package: &Value, target: &Value) -> bool {
    let list = |it: &Value| it.as_array().cloned().unwrap_or_default();
    let (mut enabled, mut rest) = (Vec::new(), vec![Value::from("default")]);
    while let Some(name) = rest.pop() {
        if !enabled.contains(&name) {
            rest.extend(list(&package["features"][name.as_str().unwrap_or_default()]));
            enabled.push(name);
        }
    }
    let is_own = |it: &&Value| package["features"][it.as_str().unwrap_or_default()].is_array();
    list(&target["required-features"]).iter().filter(is_own).all(|it| enabled.contains(it))
}

pub(super) async fn lacks_target(job: &Job<'_>, target: &str) -> bool {
    let mut rustc = job.command(std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
    let output = rustc.args(["--print", "target-libdir", "--target", target]).output().await;
    output.is_ok_and(|output| !Path::new(String::from_utf8_lossy(&output.stdout).trim()).is_dir())
}

/// Parses one of Cargo's JSON messages. Cargo also links a downloaded dependency that is a `cdylib`.
fn built(line: &str) -> Option<Built> {
    let message: Value = serde_json::from_str(line).ok()?;
    if message["package_id"].as_str().is_some_and(|it| !it.contains("path+file:")) {
        return None;
    }
    let mut files = message["filenames"].as_array()?.iter().filter_map(Value::as_str);
    candidate(&message["target"], files.find(|file| file.ends_with(".wasm"))?)
}

fn candidate(target: &Value, file: &str) -> Option<Built> {
    let kinds = target["kind"].as_array()?;
    let is = |name: &str| kinds.iter().any(|kind| kind == name);
    let name = target["name"].as_str()?;
    let features = target["required-features"].as_array().into_iter().flatten();
    let features = Vec::from_iter(features.filter_map(Value::as_str)).join(",");
    (is("bin") || is("cdylib") || is("example")).then(|| Built {
        // A library's name has underscores where its package's has hyphens.
        name: name.replace('_', "-"),
        is_library: is("cdylib"),
        file: file.into(),
        example: is("example").then(|| format!("--example={name} --features={features}")),
    })
}

/// The component that `build.target` names. Without one: the one named after the service, the only
/// one, or the only library.
fn preferred(service: &str, target: &str, all: &[Built]) -> Option<usize> {
    let wanted = if target.is_empty() { service } else { target }.replace('_', "-");
    let libraries = all.iter().filter(|built| built.is_library).count();
    let is_default = |built: &Built| {
        target.is_empty() && (all.len() == 1 || (libraries == 1 && built.is_library))
    };
    all.iter().position(|built| built.name == wanted).or_else(|| all.iter().position(is_default))
}

async fn choose(job: &Job<'_>, facts: &Facts, mut all: Vec<Built>) -> Result<Built> {
    let (service, target) = (job.name, job.target);
    if all.is_empty() {
        return Err(Error::new(format!("cannot build {service}: Cargo produced no component"))
            .hint("add a binary target or a library with `crate-type = [\"cdylib\"]`"));
    }
    all = Box::pin(members::without_parts(job, facts, all)).await;
    all.order_by(|a, b| a.name.cmp(&b.name));
    let names = Vec::from_iter(all.iter().map(|built| built.name.clone()));
    let of_wash = || {
        let file = PathBuf::from(Wash::find(facts).ok()??.output(facts)?);
        preferred(file.file_stem()?.to_str()?, target, &all)
    };
    let as_started = || {
        let manifest: Value = toml::from_str(&facts.text(CARGO)?).ok()?;
        let started = job.docker.start.and_then(|it| it.binary.as_deref());
        let wanted = [started, manifest["package"]["default-run"].as_str()];
        wanted.into_iter().flatten().find_map(|name| preferred(name, target, &all))
    };
    let at = match preferred(service, target, &all).or_else(of_wash).or_else(as_started) {
        Some(at) => at,
        None if target.is_empty() => component::choose(job, "Cargo targets", &names).await?,
        None => {
            let text = format!("cannot build {service}: no Cargo target is named `{target}`");
            return Err(Error::new(text).hint(component::target_hint(&names)));
        }
    };
    if target.is_empty() && names.len() > 1 && names[at] != service {
        job.inform(&format!("Using {} of the Cargo targets {}", names[at], names.join(", ")));
    }
    Ok(all.swap_remove(at))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_example_is_a_candidate_beside_a_library_or_with_a_target() {
        for (kind, target, expected) in
            [("lib", "", "b-c"), ("bin", "", "a"), ("bin", "b_c", "a b-c")]
        {
            let metadata = serde_json::json!({"packages": [{"manifest_path": CARGO, "targets": [
                {"kind": ["example"], "name": "b_c"}, {"kind": [kind], "name": "a"}]}]});
            let all = candidates(&metadata, Path::new(CARGO), target);
            assert_eq!(Vec::from_iter(all.into_iter().map(|it| it.name)).join(" "), expected);
        }
    }

    #[test]
    fn a_binary_whose_features_are_off_is_no_candidate_beside_another() {
        let metadata = serde_json::json!({"packages": [{"manifest_path": CARGO,
            "features": {"default": ["x"], "x": ["on"], "on": [], "off": []},
            "targets": [
                {"kind": ["bin"], "name": "a", "required-features": ["on"]},
                {"kind": ["bin"], "name": "b", "required-features": ["off"]}]}]});
        let names = |target| candidates(&metadata, Path::new(CARGO), target).into_iter();
        assert_eq!(Vec::from_iter(names("").map(|it| it.name)), ["a"]);
        assert_eq!(names("b").count(), 2);
    }

    #[test]
    fn a_downloaded_library_is_not_the_component() {
        for (id, is_candidate) in [
            ("path+file:///p#a@1.0.0", true),
            ("a 1.0.0 (path+file:///p)", true),
            ("registry+https://example.test/index#a@1.0.0", false),
            ("git+https://example.test/a#1.0.0", false),
        ] {
            let line = serde_json::json!({"package_id": id, "filenames": ["/t/a.wasm"],
                "target": {"kind": ["cdylib", "rlib"], "name": "a"}});
            assert_eq!(built(&line.to_string()).is_some(), is_candidate, "{id}");
        }
    }

    #[test]
    fn the_component_is_chosen_among_cargos_artifacts() {
        let line = |kind: &str, name: &str, file: &str| {
            serde_json::json!({"reason": "compiler-artifact", "filenames": [file],
                "target": {"kind": [kind], "name": name}})
            .to_string()
        };
        let lines = [
            line("bin", "web", "/t/web.wasm"),
            line("cdylib", "my_db", "/t/my_db.wasm"),
            line("lib", "rest", "/t/librest.rlib"),
            line("custom-build", "build-script-build", "/t/build"),
            "warning: not JSON".to_owned(),
        ];
        let all = || lines.iter().filter_map(|line| built(line)).collect::<Vec<_>>();
        assert_eq!(all().len(), 2);
        let chosen =
            |service, target| Some(all()[preferred(service, target, &all())?].file.clone());
        assert_eq!(chosen("web", ""), Some("/t/web.wasm".into()));
        assert_eq!(chosen("front", "my_db"), Some("/t/my_db.wasm".into()));
        assert_eq!(chosen("front", ""), Some("/t/my_db.wasm".into()));
        assert_eq!(preferred("front", "", &[all(), all()].concat()), None);
        assert_eq!(preferred("front", "", &all()[..1]), Some(0));
        assert_eq!(preferred("front", "other", &all()[..1]), None);
    }
}
