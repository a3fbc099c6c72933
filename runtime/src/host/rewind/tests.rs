//! Generates guests that write to every kind of state, and compares each result with that of a new instance.

use std::cell::Cell;
use std::fmt::Write;

use proptest::prelude::RngExt;
use proptest::test_runner::{RngAlgorithm, TestRng};
use wasmtime::component::{Component, InstancePre};
use wasmtime::{Engine, Store};

use super::*;
use crate::code::compiler::rewind::{OMITTED_GLOBALS, prepare};
use crate::code::settings::config;
use crate::code::target::OWN;
use crate::host::sockets::state_tests::task;
use crate::host::state::{linker, store};

const GUESTS: u8 = 8;
const REQUESTS: usize = 60;
/// How many sequences of writes a guest has. The next two numbers keep a handle, and guess one.
const WRITERS: u32 = 6;
/// Each type of global, with the instructions that convert an `i64` to it and back.
const GLOBALS: [(&str, &str, &str); 5] = [
    ("i32", "i32.wrap_i64", "i64.extend_i32_u"),
    ("i64", "", ""),
    ("f32", "f32.convert_i64_u", "i32.reinterpret_f32 i64.extend_i32_u"),
    ("f64", "f64.convert_i64_u", "i64.reinterpret_f64"),
    ("v128", "i64x2.splat", "i64x2.extract_lane 1"),
];
const HOST: &str = r#"
    (import "wasi:io/streams@0.2.0" (instance $streams (export "output-stream" (type (sub resource)))))
    (alias export $streams "output-stream" (type $stream))
    (import "wasi:cli/stdout@0.2.0" (instance $stdout
        (alias outer 1 $stream (type $outer))
        (export "output-stream" (type $own (eq $outer)))
        (export "get-stdout" (func (result (own $own))))))
    (core func $open (canon lower (func $stdout "get-stdout")))
    (core func $close (canon resource.drop $stream))"#;

/// What a rewind leaves out on purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Omission {
    Page,
    Global,
    Handle,
}

thread_local! {
    static OMISSION: Cell<Option<Omission>> = const { Cell::new(None) };
}

/// How many of `count` things of this kind are left out.
fn omitted(kind: Omission, count: usize) -> usize {
    usize::from(OMISSION.get() == Some(kind)).min(count)
}

pub(super) fn without_omitted_page(memory: &mut [u8]) -> &mut [u8] {
    let len = memory.len() - omitted(Omission::Page, 1) * crate::os::pagemap::page_size();
    &mut memory[..len]
}

pub(super) fn omitted_handles(count: usize) -> usize {
    omitted(Omission::Handle, count)
}

/// One statement that changes some state. `$x` is the request's argument.
fn write(random: &mut TestRng, memories: u32) -> String {
    let (memory, offset) = (random.random_range(0..memories), random.random_range(0..60_000));
    let end = format!("(i32.shl (memory.size {memory}) (i32.const 16))");
    let index = random.random_range(0..GLOBALS.len());
    match random.random_range(0..7) {
        0 => format!("(i64.store {memory} (i32.const {offset}) (local.get $x))"),
        1 => format!("(i64.store {memory} (i32.sub {end} (i32.const 8)) (local.get $x))"),
        2 => format!(
            "(memory.fill {memory} (i32.sub {end} (i32.const {offset})) (i32.const 7) (i32.const {offset}))"
        ),
        3 => format!(
            "(memory.init {memory} $passive (i32.const {offset}) (i32.const 0) (i32.const 4))"
        ),
        4 => format!(
            "(i32.store (i32.const {offset}) (memory.grow {memory} (i32.const {})))",
            [0, 1, 2, 3, 70_000][index]
        ),
        5 => "(call $other (local.get $x))".to_owned(),
        _ => format!("local.get $x {} global.set $g{index}", GLOBALS[index].1),
    }
}

/// Defines `$state`: a core instance whose `run` returns a hash of all its state, from before and after its writes.
fn state(random: &mut TestRng) -> String {
    let (memories, mut fields, mut hash) =
        (random.random_range(1..=2), String::new(), String::new());
    for memory in 0..memories {
        let (pages, offset) = (random.random_range(1..4), random.random_range(0..50_000));
        write!(fields, r#"(memory {pages}) (data (memory {memory}) (i32.const {offset}) "data")"#)
            .unwrap();
        write!(
            hash,
            "(local.set $at (i32.shl (memory.size {memory}) (i32.const 16)))
             (loop $next
               (local.set $at (i32.sub (local.get $at) (i32.const 8)))
               (local.set $h (call $mix (local.get $h) (i64.load {memory} (local.get $at))))
               (br_if $next (local.get $at)))"
        )
        .unwrap();
    }
    for (index, (ty, _, to_i64)) in GLOBALS.iter().enumerate() {
        let zero = if *ty == "v128" { "i64x2 0 0" } else { "0" };
        write!(fields, "(global $g{index} (mut {ty}) ({ty}.const {zero}))").unwrap();
        write!(hash, "local.get $h global.get $g{index} {to_i64} call $mix local.set $h ").unwrap();
    }
    let writes = String::from_iter((0..WRITERS).map(|writer| {
        let writes =
            Vec::from_iter((0..random.random_range(1..6)).map(|_| write(random, memories)));
        format!("(if (i32.eq (local.get $n) (i32.const {writer})) (then {}))", writes.join(" "))
    }));
    format!(
        r#"(core module $other
             (global $g (mut i64) (i64.const 5))
             (func (export "set") (param i64) (global.set $g (local.get 0)))
             (func (export "get") (result i64) (global.get $g)))
           (core instance $other (instantiate $other))
           (core module $state
             (import "other" "set" (func $other (param i64)))
             (import "other" "get" (func $of_other (result i64)))
             {fields} (data $passive "more")
             (func $start (i64.store (i32.const 52000) (i64.const 99)) (global.set $g1 (i64.const 3))) (start $start)
             (func $mix (param i64 i64) (result i64)
               (i64.add (i64.mul (local.get 0) (i64.const 1099511628211)) (local.get 1)))
             (func $hash (param $h i64) (result i64) (local $at i32) {hash} (call $mix (local.get $h) (call $of_other)))
             (func (export "run") (param $n i32) (param $x i64) (result i64)
               (call $hash (i64.const 1)) {writes} call $hash))
           (core instance $state (instantiate $state (with "other" (instance $other))))"#
    )
}

/// A component with state of its own, and two instances of a nested one.
fn guest(random: &mut TestRng) -> String {
    const RUN: &str = r#"(param "n" u32) (param "x" u64) (result u64)"#;
    let part = |random: &mut TestRng| {
        format!(
            r#"{} (func (export "run") {RUN} (canon lift (core func $state "run")))"#,
            state(random)
        )
    };
    let (own, nested) = (part(random), part(random));
    format!(
        r#"(component {HOST} {own}
             (component $nested {nested})
             (instance $first (instantiate $nested)) (instance $second (instantiate $nested))
             (export "first" (func $first "run")) (export "second" (func $second "run"))
             (core module $handles
               (import "" "open" (func $open (result i32))) (import "" "close" (func $close (param i32)))
               (func (export "run") (param $n i32) (param $x i64) (result i64)
                 (if (i32.eq (local.get $n) (i32.const {WRITERS}))
                   (then (call $close (call $open)) (drop (call $open)))
                   (else (call $close (i32.add (i32.const 1) (i32.wrap_i64 (i64.and (local.get $x) (i64.const 1)))))))
                 i64.const 0))
             (core instance $handles
               (instantiate $handles (with "" (instance (export "open" (func $open)) (export "close" (func $close))))))
             (func (export "handles") {RUN} (canon lift (core func $handles "run"))))"#
    )
}

fn link(wasm: &[u8]) -> InstancePre<StoreData> {
    static LINKER: std::sync::LazyLock<wasmtime::component::Linker<StoreData>> =
        std::sync::LazyLock::new(|| linker(&Engine::new(&config(&OWN)).unwrap()).unwrap());
    LINKER.instantiate_pre(&Component::new(LINKER.engine(), wasm).unwrap()).unwrap()
}

/// `None` stands for a trap.
async fn call(
    store: &mut Store<StoreData>,
    instance: Instance,
    (name, n, x): (&str, u32, u64),
) -> Option<u64> {
    let run = instance.get_typed_func::<(u32, u64), (u64,)>(&mut *store, name).unwrap();
    run.call_async(store, (n, x)).await.ok().map(|(result,)| result)
}

/// The first request whose result differs from that of a new instance of the original guest.
async fn first_difference(seed: u8, pagemap: Option<&'static Pagemap>) -> Option<String> {
    let (mut random, task) = (TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]), task());
    let wasm = wat::parse_str(guest(&mut random)).unwrap();
    let (original, prepared) = (link(&wasm), link(&prepare(&wasm).unwrap()));
    let (mut kept, mut rewinds) = (None, 0);
    for number in 0..REQUESTS {
        let n = random.random_range(0..WRITERS + 2);
        let name = if n < WRITERS {
            ["run", "first", "second"][random.random_range(0..3)]
        } else {
            "handles"
        };
        let request = (name, n, random.random());
        let mut new = store(original.engine(), &task);
        let instance = original.instantiate_async(&mut new).await.unwrap();
        let expected = call(&mut new, instance, request).await;
        let (mut store, instance, mut rewinder) = match kept.take() {
            Some(kept) => kept,
            None => {
                let mut store = store(prepared.engine(), &task);
                let instance = prepared.instantiate_async(&mut store).await.unwrap();
                let rewinder = Rewinder::save(&mut store, instance, pagemap).await.unwrap();
                (store, instance, rewinder.expect("it can be rewound"))
            }
        };
        let found = call(&mut store, instance, request).await;
        if found != expected {
            return Some(format!(
                "seed {seed}, request {number}, {request:?}: {found:?} is not {expected:?}"
            ));
        }
        if found.is_some() {
            rewinder.rewind(&mut store).await.unwrap();
            (kept, rewinds) = (Some((store, instance, rewinder)), rewinds + 1);
        }
    }
    assert!(rewinds > REQUESTS / 2, "seed {seed} has only {rewinds} rewinds");
    None
}

#[tokio::test]
async fn a_rewound_instance_gives_the_results_of_a_new_one() {
    for seed in 0..GUESTS {
        for pagemap in [Pagemap::get(), None] {
            assert_eq!(first_difference(seed, pagemap).await, None, "scans: {}", pagemap.is_some());
        }
    }
}

#[tokio::test]
async fn the_comparison_notices_one_page_global_or_handle_that_is_left_out() {
    for omission in [Omission::Page, Omission::Global, Omission::Handle] {
        OMISSION.set(Some(omission));
        OMITTED_GLOBALS.set(omitted(Omission::Global, 1));
        let mut seeds = 0..GUESTS;
        while first_difference(seeds.next().expect("a guest shows it"), Pagemap::get())
            .await
            .is_none()
        {}
    }
}

#[tokio::test]
async fn an_instance_whose_start_function_calls_the_host_is_not_saved() {
    for (start, is_saved) in
        [("", true), ("(drop (call $open))", false), ("(call $close (call $open))", false)]
    {
        let text = format!(
            r#"(component {HOST}
                 (core module $m (import "" "open" (func $open (result i32))) (import "" "close" (func $close (param i32)))
                   (memory 1) (func $start (drop (memory.grow (i32.const 1))) {start}) (start $start))
                 (core instance (instantiate $m (with "" (instance (export "open" (func $open)) (export "close" (func $close)))))))"#
        );
        let linked = link(&prepare(&wat::parse_str(text).unwrap()).unwrap());
        let mut store = store(linked.engine(), &task());
        let instance = linked.instantiate_async(&mut store).await.unwrap();
        let saved = Rewinder::save(&mut store, instance, Pagemap::get()).await.unwrap();
        assert_eq!(saved.is_some(), is_saved, "{start}");
    }
}

#[tokio::test]
async fn a_memory_larger_than_a_call_may_copy_is_rewound() {
    let text = "(component (core module $m (memory 3)) (core instance (instantiate $m)))";
    let linked = link(&prepare(&wat::parse_str(text).unwrap()).unwrap());
    let mut store = store(linked.engine(), &task());
    store.set_hostcall_fuel(1000);
    let instance = linked.instantiate_async(&mut store).await.unwrap();
    let saved = Rewinder::save(&mut store, instance, Pagemap::get()).await.unwrap();
    saved.unwrap().rewind(&mut store).await.unwrap();
    assert_eq!(store.hostcall_fuel(), 1000);
}

#[test]
fn a_component_with_state_that_cannot_be_restored_is_not_prepared() {
    let module = |fields: &str| {
        format!("(core module $m (memory 1) {fields}) (core instance (instantiate $m))")
    };
    let table =
        |code: &str| module(&format!("(table 1 funcref) (elem $e func) (data $d) (func {code})"));
    const RANGE: &str = "(i32.const 0) (i32.const 0) (i32.const 0)";
    for (parts, reason) in [
        (table("(table.set (i32.const 0) (ref.null func))"), "changes a table"),
        (table("(drop (table.grow (ref.null func) (i32.const 1)))"), "changes a table"),
        (table("(table.fill (i32.const 0) (ref.null func) (i32.const 1))"), "changes a table"),
        (table(&format!("(table.copy {RANGE})")), "changes a table"),
        (table(&format!("(table.init $e {RANGE})")), "changes a table"),
        (table("(elem.drop $e)"), "drops a segment"),
        (table("(data.drop $d)"), "drops a segment"),
        (module("(global (mut funcref) (ref.null func))"), "mutable reference"),
        (module("(type (struct))"), "gc"),
        (module("(tag)"), "exceptions"),
        (module("(memory 1 1 shared)"), "shared or empty"),
        (module("(memory 0)"), "shared or empty"),
        (module("(memory i64 1)"), "memory64"),
        (
            module("(func (drop (memory.size)))") + "(core instance (instantiate $m))",
            "several core instances",
        ),
        (module(r#"(func (export "skep-reset"))"#), "duplicate"),
        ("(component (type (resource (rep i32))))".to_owned(), "has a resource"),
        ("(core func (canon waitable-set.new))".to_owned(), "async"),
        (
            "(core module $m) (component (core instance (instantiate $m)))".to_owned(),
            "does not define",
        ),
        (
            "(core module $m (global (mut i32) (i32.const 0))) (core instance (instantiate $m))"
                .to_owned(),
            "without a memory",
        ),
    ] {
        let refusal =
            prepare(&wat::parse_str(format!("(component {parts})")).unwrap()).unwrap_err();
        assert!(refusal.to_string().contains(reason), "{parts}: {refusal}");
    }
}
