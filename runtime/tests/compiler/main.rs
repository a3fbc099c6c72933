//! Compilers and tenants in confined processes. Those run this same binary, so its own `main` calls
//! the tests sequentially.
#![expect(clippy::unwrap_used, clippy::print_stdout, reason = "a test may panic, and reports")]

mod baseline;
mod confinement;
mod releases;
mod reuse;

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use sha2::Digest as _;
use skep_api::{Bytes, Digest, WorkloadKind};
use skep_runtime::{
    CompileLimit, CompileLimits, Compiler, Component, PrepareError, Runtime, RuntimeConfig,
    compile_if_asked,
};

/// Enough for every component here that is not deliberately wasteful.
const ENOUGH: CompileLimits =
    CompileLimits { memory: Bytes::mib(2048), cpu: Duration::from_secs(60) };

fn main() -> ExitCode {
    let confined = || skep_runtime::run_confined_if_asked(confinement::service);
    if let Some(done) = compile_if_asked().or_else(confined).or_else(confinement::probe_if_asked) {
        return done;
    }
    let tokio = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    let mut passed = 0;
    macro_rules! run {
        ($($test:expr),*) => {$(
            if has_flag("--list") && is_selected(stringify!($test)) {
                println!("{}: test", stringify!($test));
            } else if is_selected(stringify!($test)) {
                tokio.block_on($test());
                passed += 1;
            }
        )*};
    }
    run!(
        code_from_the_compiler_process_is_loaded_and_cached,
        compile_errors_match_those_of_in_process_compilation,
        a_small_component_that_needs_much_memory_is_refused,
        a_small_component_that_needs_much_time_is_refused_at_once_the_next_time,
        cancelling_a_preparation_stops_its_compiler,
        baseline::only_the_first_tasks_get_baseline_code,
        baseline::an_ordinary_node_gives_baseline_code_only_to_the_editor,
        releases::a_kept_binary_is_called_as_the_released_ones_expect,
        releases::this_binary_compiles_when_it_is_called_as_a_released_one,
        reuse::reused_functions_give_the_same_code_and_a_damaged_pack_is_replaced,
        reuse::the_sets_of_an_interpreter_share_one_pack,
        reuse::tenants_share_only_the_functions_of_a_skeleton,
        reuse::code_from_a_tenants_own_functions_is_private,
        confinement::native_code_reaches_only_its_own_directory,
        confinement::quotas_hold_without_the_cooperation_of_the_process,
        confinement::compiling_stops_at_the_quota_and_cached_code_is_free
    );
    if !has_flag("--list") {
        println!("test result: ok. {passed} passed; 0 failed");
    }
    ExitCode::SUCCESS
}

/// Applies the name filters on the command line, as libtest does.
fn is_selected(name: &str) -> bool {
    let mut args = std::env::args().skip(1);
    let mut filters = Vec::new();
    while let Some(arg) = args.next() {
        match arg.as_str() {
            "--format" | "--skip" | "--test-threads" => drop(args.next()),
            flag if flag.starts_with('-') => {}
            _ => filters.push(arg),
        }
    }
    let matches =
        |filter: &String| if has_flag("--exact") { name == filter } else { name.contains(filter) };
    !has_flag("--ignored") && (filters.is_empty() || filters.iter().any(matches))
}

fn has_flag(flag: &str) -> bool {
    std::env::args().any(|arg| arg == flag)
}

struct Node {
    runtime: Runtime,
    dir: tempfile::TempDir,
}

impl Node {
    fn new(limits: CompileLimits) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let config = RuntimeConfig {
            compiler: Compiler::Aside(limits),
            ..RuntimeConfig::new(dir.path().join("cache"))
        };
        Self { runtime: Runtime::new(config), dir }
    }

    async fn prepare(&self, wasm: &[u8]) -> Result<Component, PrepareError> {
        let digest = Digest(sha2::Sha256::digest(wasm).into());
        let path = self.dir.path().join("component.wasm");
        std::fs::write(&path, wasm).unwrap();
        self.runtime.prepare(digest, &path).await
    }

    /// The files of the cache.
    fn kept(&self) -> Vec<String> {
        let dirs = std::fs::read_dir(self.dir.path().join("cache")).unwrap();
        let files = dirs.flat_map(|dir| std::fs::read_dir(dir.unwrap().path()).unwrap());
        files.map(|file| file.unwrap().file_name().into_string().unwrap()).collect()
    }
}

/// A command of these functions, `run` being one.
fn command(functions: &str) -> Vec<u8> {
    let text = format!(
        r#"(component
            (core module $m {functions})
            (core instance $i (instantiate $m))
            (func $run (result (result)) (canon lift (core func $i "run")))
            (instance $exports (export "run" (func $run)))
            (export "wasi:cli/run@0.2.0" (instance $exports)))"#
    );
    wat::parse_str(text).unwrap()
}

fn small() -> Vec<u8> {
    command(r#"(func (export "run") (result i32) i32.const 0)"#)
}

/// A few kilobytes that compile to hundreds of millions of moves: many jumps, each with 500 targets
/// and 500 values.
fn explosive() -> Vec<u8> {
    const PLACES: usize = 500;
    let results = "i32 ".repeat(PLACES);
    let values = "i32.const 1 ".repeat(PLACES);
    // Label 0 is the `if` itself, which takes no values.
    let places: String = (1..=PLACES).map(|place| format!("{place} ")).collect();
    let jump = format!("local.get 0 if {values} local.get 0 br_table {places} end ");
    command(&format!(
        r#"(type $many (func (result {results})))
        (func $jumps (param i32) (result {results}) {} {} {values} {})
        (func (export "run") (result i32) i32.const 0 call $jumps {} i32.const 0)"#,
        "block (type $many) ".repeat(PLACES),
        jump.repeat(200),
        "end ".repeat(PLACES),
        "drop ".repeat(PLACES),
    ))
}

async fn code_from_the_compiler_process_is_loaded_and_cached() {
    let node = Node::new(ENOUGH);
    let component = node.prepare(&small()).await.unwrap();
    assert_eq!(component.kind(), WorkloadKind::Command);
    let kept = node.kept();
    assert!(kept.len() == 1 && kept[0].ends_with(".cwasm"), "{kept:?}");
    // It still compiles without a cache.
    let node = Node::new(ENOUGH);
    std::fs::write(node.dir.path().join("cache"), "").unwrap();
    node.prepare(&small()).await.unwrap();
}

async fn compile_errors_match_those_of_in_process_compilation() {
    let node = Node::new(ENOUGH);
    let error = node.prepare(b"hello").await.err();
    assert!(matches!(error, Some(PrepareError::Compile(_))), "{error:?}");
    let error = node.prepare(&wat::parse_str("(module)").unwrap()).await.err();
    assert!(
        matches!(&error, Some(PrepareError::Module(why)) if why.contains("_start")),
        "{error:?}"
    );
    let error = node.runtime.prepare(Digest([7; 32]), Path::new("/nonexistent")).await.err();
    assert!(matches!(error, Some(PrepareError::Read(_))), "{error:?}");
    let other = node.dir.path().join("component.wasm");
    let error = node.runtime.prepare(Digest([7; 32]), &other).await.err();
    assert!(matches!(error, Some(PrepareError::Digest { .. })), "{error:?}");
    assert_eq!(node.kept(), [""; 0]);
}

async fn a_small_component_that_needs_much_memory_is_refused() {
    let memory = Bytes::mib(256);
    let node = Node::new(CompileLimits { memory, ..ENOUGH });
    let error = node.prepare(&explosive()).await.err();
    assert!(
        matches!(error, Some(PrepareError::Limit(CompileLimit::Memory(limit))) if limit == memory),
        "{error:?}"
    );
    node.prepare(&small()).await.unwrap();
}

async fn a_small_component_that_needs_much_time_is_refused_at_once_the_next_time() {
    let cpu = Duration::from_secs(1);
    let node = Node::new(CompileLimits { cpu, ..ENOUGH });
    let mut refusals = 0;
    while refusals < 100 {
        let error = node.prepare(&explosive()).await.err();
        // On a busy machine, the first attempt may run out of elapsed time before it has used its CPU time.
        if refusals == 0 && matches!(error, Some(PrepareError::Limit(CompileLimit::Time(_)))) {
            continue;
        }
        refusals += 1;
        assert!(
            matches!(error, Some(PrepareError::Limit(CompileLimit::Cpu(limit))) if limit == cpu),
            "{error:?}"
        );
    }
    assert_eq!(node.kept(), [""; 0]);
}

async fn cancelling_a_preparation_stops_its_compiler() {
    let node = Node::new(ENOUGH);
    let started = async {
        while !std::fs::read_dir(node.dir.path().join("cache"))
            .is_ok_and(|_| !node.kept().is_empty())
        {
            tokio::task::yield_now().await;
        }
    };
    let component = explosive();
    tokio::select! {
        _ = node.prepare(&component) => panic!("it takes longer than to begin"),
        () = started => {}
    }
    assert_eq!(node.kept(), [""; 0]);
    // The next compilation does not wait for the cancelled one.
    node.prepare(&small()).await.unwrap();
}
