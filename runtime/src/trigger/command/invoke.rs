//! Calls one exported function for a user. The call and its result are in WAVE, as in
//! `wasmtime run --invoke`.

use wasmtime::Store;
use wasmtime::component::types::{ComponentFunc, ComponentItem};
use wasmtime::component::wasm_wave::untyped::UntypedFuncCall;
use wasmtime::component::wasm_wave::wasm::{
    DisplayFuncResults, DisplayType, WasmType, WasmTypeKind,
};
use wasmtime::component::{Component, ComponentExportIndex, InstancePre, Type, Val};

use super::Export;
use crate::host::state::{HasState, StoreData};
use crate::host::task::Task;
use crate::trigger::trap;
use crate::{Outcome, OutputStream};

/// The exit code of a call that was not made, as of any command that cannot start.
const CODE_NOT_RUN: i32 = 125;
/// How much is written to the console at once, like a guest's own output.
const WRITE_MAX: usize = 64 << 10;
/// How many functions an error lists. More would not fit a screen.
const LISTED_MAX: usize = 40;

struct Function {
    /// Such as `docs:math/add.sum@1.0.0`.
    path: String,
    name: String,
    index: ComponentExportIndex,
    ty: ComponentFunc,
}

/// Makes the call, and prints its result or why it is invalid.
pub(super) async fn run(
    export: &Export,
    store: &mut Store<StoreData>,
    task: &Task,
    text: &str,
) -> Outcome {
    let Some(linked) = export.component() else {
        return Outcome::Failed("--invoke needs a component, not a core module".to_owned());
    };
    let (function, arguments) = match prepare(linked.component(), text) {
        Ok(prepared) => prepared,
        Err(reason) => {
            print(task, OutputStream::Stderr, reason).await;
            return Outcome::Exited(CODE_NOT_RUN);
        }
    };
    match call(linked, store, &function, &arguments).await {
        Ok(result) => {
            print(task, OutputStream::Stdout, result).await;
            Outcome::Exited(0)
        }
        Err(error) => trap::outcome(store.state(), &error),
    }
}

async fn call(
    linked: &InstancePre<StoreData>,
    store: &mut Store<StoreData>,
    function: &Function,
    arguments: &[Val],
) -> wasmtime::Result<String> {
    let instance = linked.instantiate_async(&mut *store).await?;
    let callee = instance.get_func(&mut *store, function.index);
    let callee = callee.ok_or_else(|| wasmtime::format_err!("the export is not a function"))?;
    let mut results = vec![Val::U8(0); function.ty.results().len()];
    callee.call_async(store, arguments, &mut results).await?;
    Ok(DisplayFuncResults(&results).to_string())
}

async fn print(task: &Task, stream: OutputStream, mut line: String) {
    let Some(console) = &task.console else { return };
    line.push('\n');
    for piece in line.as_bytes().chunks(WRITE_MAX) {
        console.writable().await;
        console.write(stream, piece);
    }
}

/// The function and its arguments.
fn prepare(component: &Component, text: &str) -> Result<(Function, Vec<Val>), String> {
    let mut all = functions(component);
    let call = UntypedFuncCall::parse(text).map_err(|error| {
        let text = skep_api::excerpt(text);
        with_list(&format!("`{text}` is not a call like `greet(\"Ann\", 2)`: {error}"), &all)
    })?;
    let name = call.name().replace('%', "");
    let exact = index_of(component, &name).filter(|index| all.iter().any(|it| it.index == *index));
    let is_meant = |it: &Function| match exact {
        Some(index) => it.index == index,
        None => it.name == name || it.path.split('@').next() == Some(name.as_str()),
    };
    if !all.iter().any(is_meant) {
        return Err(with_list(&format!("the component has no function `{name}`"), &all));
    }
    all.retain(is_meant);
    if all.len() > 1 {
        return Err(with_list(&format!("several functions are called `{name}`"), &all));
    }
    let types = Vec::from_iter(all[0].ty.params().map(|(_, ty)| ty));
    if !is_callable(&all[0].ty) {
        return Err(format!(
            "`{name}` takes or returns a value that has no text form, such as a resource or a stream"
        ));
    }
    match call.to_wasm_params::<Val>(&types) {
        Ok(arguments) => Ok((all.remove(0), arguments)),
        Err(error) => Err(with_list(&format!("the arguments do not fit `{name}`: {error}"), &all)),
    }
}

/// The export with this path, or with a compatible version.
fn index_of(component: &Component, path: &str) -> Option<ComponentExportIndex> {
    let (path, version) = split_version(path);
    let Some((interface, name)) = path.split_once('.') else {
        return component.get_export_index(None, format!("{path}{version}"));
    };
    let interface = component.get_export_index(None, format!("{interface}{version}"))?;
    component.get_export_index(Some(&interface), name)
}

/// The version keeps its `@`.
fn split_version(name: &str) -> (&str, &str) {
    name.split_at(name.find('@').unwrap_or(name.len()))
}

fn functions(component: &Component) -> Vec<Function> {
    let (engine, world) = (component.engine(), component.component_type());
    let mut all = Vec::new();
    let mut add = |path: String, name: &str, item: ComponentItem| {
        // A name in brackets belongs to a resource.
        if let ComponentItem::ComponentFunc(ty) = item
            && !name.starts_with('[')
            && let Some(index) = index_of(component, &path)
        {
            all.push(Function { path, name: name.to_owned(), index, ty });
        }
    };
    for (outer, export) in world.exports(engine) {
        let (interface, version) = split_version(outer);
        match export.ty {
            ComponentItem::ComponentInstance(instance) => {
                for (name, export) in instance.exports(engine) {
                    add(format!("{interface}.{name}{version}"), name, export.ty);
                }
            }
            item => add(outer.to_owned(), outer, item),
        }
    }
    all
}

fn with_list(message: &str, functions: &[Function]) -> String {
    let functions = Vec::from_iter(functions.iter().filter(|it| is_callable(&it.ty)));
    if functions.is_empty() {
        return message.to_owned();
    }
    let mut text = format!("{message}\n\nhint: call one of these functions:");
    for Function { path, ty, .. } in functions.iter().take(LISTED_MAX) {
        let parameters = ty.params().map(|(name, ty)| format!("{name}: {}", DisplayType(&ty)));
        text += &format!("\n  {path}({})", Vec::from_iter(parameters).join(", "));
        text.extend(ty.results().map(|ty| format!(" -> {}", DisplayType(&ty))));
    }
    if functions.len() > LISTED_MAX {
        text += &format!("\n  and {} more", functions.len() - LISTED_MAX);
    }
    text
}

fn is_callable(function: &ComponentFunc) -> bool {
    function.params().map(|(_, ty)| ty).chain(function.results()).all(|ty| has_text(&ty))
}

/// Whether WAVE can write every value of the type. It panics on any other.
fn has_text(ty: &Type) -> bool {
    let inner = match ty {
        Type::List(list) => vec![list.ty()],
        Type::Option(option) => vec![option.ty()],
        Type::Tuple(tuple) => tuple.types().collect(),
        Type::Record(record) => record.fields().map(|field| field.ty).collect(),
        Type::Variant(variant) => variant.cases().filter_map(|case| case.ty).collect(),
        Type::Result(result) => result.ok().into_iter().chain(result.err()).collect(),
        _ => {
            return !matches!(ty.kind(), WasmTypeKind::Unsupported | WasmTypeKind::FixedLengthList);
        }
    };
    inner.iter().all(has_text)
}
