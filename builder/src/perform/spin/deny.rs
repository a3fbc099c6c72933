//! Generates the component that stands in for the interfaces that a dependency does not inherit.
//!
//! The host cannot tell the parts of a composed component apart, so the denial must be inside it.
//!
//! | the function returns | its stub |
//! |---|---|
//! | a result | returns an error: `access-denied` or the like, or else one with a message |
//! | a list or an option | returns an empty one, such as no variables or no directories |
//! | anything else | traps; such functions need a resource that no stub creates |

use std::collections::BTreeSet;

use wasm_encoder::{
    BlockType, CodeSection, ConstExpr, DataSection, ExportKind, ExportSection, Function,
    FunctionSection, MemorySection, MemoryType, Module, TypeSection, ValType,
};
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};
use wit_parser::abi::{AbiVariant, WasmType};
use wit_parser::{
    Int, Resolve, Result_, SizeAlign, Type, TypeDefKind, WorldId, WorldItem, WorldKey,
};

use super::compose::decode;
use crate::perform::composition::graph::Fallible;

/// For each setting, the interfaces that give access to it. A name with `/` at its end is a package.
const INTERFACES: [(&str, &[&str]); 7] = [
    ("ai_models", &["fermyon:spin/llm"]),
    ("allowed_outbound_hosts", OUTBOUND),
    ("environment", &["wasi:cli/environment"]),
    ("files", &["wasi:filesystem/preopens"]),
    ("key_value_stores", &["fermyon:spin/key-value", "spin:key-value/", "wasi:keyvalue/"]),
    ("sqlite_databases", &["fermyon:spin/sqlite", "spin:sqlite/"]),
    (
        "variables",
        &["fermyon:spin/config", "fermyon:spin/variables", "spin:variables/", "wasi:config/"],
    ),
];
const OUTBOUND: &[&str] = &[
    "fermyon:spin/http",
    "fermyon:spin/mqtt",
    "fermyon:spin/mysql",
    "fermyon:spin/postgres",
    "fermyon:spin/redis",
    "spin:mqtt/",
    "spin:mysql/",
    "spin:postgres/",
    "spin:redis/redis",
    "wasi:http/client",
    "wasi:http/outgoing-handler",
    "wasi:sockets/ip-name-lookup",
    "wasi:sockets/tcp-create-socket",
    "wasi:sockets/types",
    "wasi:sockets/udp-create-socket",
];
const DENIALS: [&str; 3] = ["access-denied", "HTTP-request-denied", "destination-not-allowed"];
const MESSAGE: &[u8] = b"this dependency does not inherit the component's configuration";

// The first page of the stubs' memory holds zeros, the message and the errors. Arguments are never
// read, so they all go to the start of the second page.
const MESSAGE_ADDRESS: usize = 64;
const PAGE_SIZE_LOG2: i32 = 16;

/// A component that exports the `denied` imports of `dependency`, or none if it has no such import.
pub(super) fn stubs(dependency: &[u8], denied: &[&str]) -> Fallible<Option<Vec<u8>>> {
    if denied.is_empty() {
        return Ok(None);
    }
    let (mut resolve, world) = decode(dependency)?;
    let mut stubbed = BTreeSet::new();
    let imports = std::mem::take(&mut resolve.worlds[world].imports);
    resolve.worlds[world].exports.clear();
    // An interface follows those whose types it uses, and must be replaced with them.
    for (key, item) in imports {
        let WorldItem::Interface { id, .. } = item else { continue };
        let name = resolve.id_of(id).unwrap_or_default();
        if is_denied(&name, denied)
            || resolve.interface_direct_deps(id).any(|d| stubbed.contains(&d))
        {
            stubbed.insert(id);
            resolve.worlds[world].exports.insert(key, item);
        } else {
            resolve.worlds[world].imports.insert(key, item);
        }
    }
    if stubbed.is_empty() {
        return Ok(None);
    }
    let mut module = module(&resolve, world)?;
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false)?;
    Ok(Some(ComponentEncoder::default().module(&module)?.validate(true).encode()?))
}

fn is_denied(interface: &str, denied: &[&str]) -> bool {
    let name = interface.split('@').next().unwrap_or_default();
    let settings = INTERFACES.iter().filter(|(setting, _)| denied.contains(setting));
    let mut listed = settings.flat_map(|(_, interfaces)| interfaces.iter());
    listed.any(|listed| name == *listed || (listed.ends_with('/') && name.starts_with(listed)))
}

#[derive(Default)]
struct Sections {
    types: TypeSection,
    functions: FunctionSection,
    exports: ExportSection,
    code: CodeSection,
}

impl Sections {
    fn export(&mut self, name: &str, params: &[WasmType], results: &[WasmType], body: &Function) {
        let index = self.functions.len();
        self.types.ty().function(params.iter().map(value_type), results.iter().map(value_type));
        self.functions.function(index);
        self.exports.export(name, ExportKind::Func, index);
        self.code.function(body);
    }
}

fn module(resolve: &Resolve, world: WorldId) -> Fallible<Vec<u8>> {
    let mut errors = Errors::new(resolve)?;
    let mut sections = Sections::default();
    for (key, item) in &resolve.worlds[world].exports {
        let WorldItem::Interface { id, .. } = item else { continue };
        for function in resolve.interfaces[*id].functions.values() {
            let signature = resolve.wasm_signature(AbiVariant::GuestExport, function);
            let result = function.result.filter(|_| signature.retptr);
            let mut body = Function::new([]);
            let mut code = body.instructions();
            match result.and_then(|result| errors.address(result)) {
                Some(address) => code.i32_const(address).end(),
                None => code.unreachable().end(),
            };
            let name = export_name(resolve, key, &function.name);
            sections.export(&name, &signature.params, &signature.results, &body);
        }
    }
    sections.export("cabi_realloc", &[WasmType::I32; 4], &[WasmType::I32], &allocator());
    sections.exports.export("memory", ExportKind::Memory, 0);
    let mut memories = MemorySection::new();
    memories.memory(MemoryType {
        minimum: 2,
        maximum: None,
        memory64: false,
        shared: false,
        page_size_log2: None,
    });
    let mut data = DataSection::new();
    data.active(0, &ConstExpr::i32_const(0), errors.memory);
    let mut module = Module::new();
    module.section(&sections.types).section(&sections.functions).section(&memories);
    module.section(&sections.exports).section(&sections.code).section(&data);
    Ok(module.finish())
}

fn export_name(resolve: &Resolve, interface: &WorldKey, function: &str) -> String {
    format!("{}#{function}", resolve.name_world_key(interface))
}

/// Returns the second page, after growing the memory to hold the requested size there.
fn allocator() -> Function {
    const SIZE: u32 = 3;
    let mut function = Function::new([]);
    let mut code = function.instructions();
    code.local_get(SIZE).i32_const(PAGE_SIZE_LOG2).i32_shr_u().i32_const(2).i32_add();
    code.memory_size(0).i32_gt_u().if_(BlockType::Empty);
    code.local_get(SIZE).i32_const(PAGE_SIZE_LOG2).i32_shr_u().memory_grow(0).drop().end();
    code.i32_const(1 << PAGE_SIZE_LOG2).end();
    function
}

fn value_type(core: &WasmType) -> ValType {
    match core {
        WasmType::I32 | WasmType::Pointer | WasmType::Length => ValType::I32,
        WasmType::I64 | WasmType::PointerOrI64 => ValType::I64,
        WasmType::F32 => ValType::F32,
        WasmType::F64 => ValType::F64,
    }
}

/// The values that stubs return, in the memory layout of the canonical ABI.
struct Errors<'a> {
    resolve: &'a Resolve,
    sizes: SizeAlign,
    memory: Vec<u8>,
}

impl<'a> Errors<'a> {
    fn new(resolve: &'a Resolve) -> Fallible<Self> {
        let mut sizes = SizeAlign::default();
        sizes.fill(resolve)?;
        Ok(Self { resolve, sizes, memory: [[0; MESSAGE_ADDRESS].as_slice(), MESSAGE].concat() })
    }

    /// The address of the value that denies a call with this result type.
    fn address(&mut self, result: Type) -> Option<i32> {
        let Result_ { ok, err } = match self.definition(result)? {
            TypeDefKind::List(_) | TypeDefKind::Option(_) => return Some(0),
            TypeDefKind::Result(cases) => cases,
            _ => return None,
        };
        let mut value = vec![0; self.sizes.size(&result).size_wasm32()];
        value[0] = 1;
        let error = self.sizes.payload_offset(Int::U8, [ok.as_ref(), err.as_ref()]).size_wasm32();
        let cases: Vec<(&str, Option<&Type>)> = match self.definition((*err)?)? {
            TypeDefKind::Enum(of) => of.cases.iter().map(|case| (&*case.name, None)).collect(),
            TypeDefKind::Variant(of) => {
                of.cases.iter().map(|case| (&*case.name, case.ty.as_ref())).collect()
            }
            _ => return None,
        };
        let denial = cases.iter().position(|(name, _)| DENIALS.contains(name));
        let with_message = cases.iter().rposition(|(_, payload)| *payload == Some(&Type::String));
        let case = denial.or(with_message).unwrap_or(0);
        value[error] = u8::try_from(case).ok()?;
        if cases.get(case)?.1 == Some(&Type::String) {
            let payloads = cases.iter().map(|(_, payload)| *payload);
            let text = error + self.sizes.payload_offset(Int::U8, payloads).size_wasm32();
            let slice = [MESSAGE_ADDRESS, MESSAGE.len()].map(|word| (word as u32).to_le_bytes());
            value.get_mut(text..text + 8)?.copy_from_slice(slice.as_flattened());
        }
        let address = self.memory.len().next_multiple_of(8);
        if address + value.len() > 1 << PAGE_SIZE_LOG2 {
            return None;
        }
        self.memory.resize(address, 0);
        self.memory.extend(value);
        i32::try_from(address).ok()
    }

    /// Follows aliases. None for a primitive type.
    fn definition(&self, of: Type) -> Option<&'a TypeDefKind> {
        let Type::Id(id) = of else { return None };
        match &self.resolve.types[id].kind {
            TypeDefKind::Type(aliased) => self.definition(*aliased),
            kind => Some(kind),
        }
    }
}
