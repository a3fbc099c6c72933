//! Links a component with its dependencies and middleware into one component.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::path::Path;

use wac_graph::types::Package;
use wac_graph::{CompositionGraph, EncodeOptions, NodeId};
use wasi_preview1_component_adapter_provider::{
    WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME as ADAPTER_NAME,
    WASI_SNAPSHOT_PREVIEW1_COMMAND_ADAPTER as COMMAND_ADAPTER,
    WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER as REACTOR_ADAPTER,
};
use wit_component::{ComponentEncoder, DecodedWasm, OutputToString, WitPrinter};
use wit_parser::{Resolve, WorldId, WorldKey};

use super::{Project, deny};
use crate::diagnostics::{self, Result};
use crate::formats::spin::app::{Component, Dependency};

/// The interface that middleware imports and exports, without its version.
const HANDLER: &str = "wasi:http/handler";
/// Spin's SDKs generate bindings from this file.
const DEPENDENCIES_FILE: &str = "spin-dependencies.wit";

pub(super) type Fallible<T> = Result<T, Box<dyn Error>>;

impl Project<'_> {
    pub(super) async fn compose(&self, component: &Component, wasm: Vec<u8>) -> Result<Vec<u8>> {
        let dependencies = self.load_all(&component.dependencies).await?;
        let middleware = self.load_all(&component.middleware).await?;
        link(wasm, dependencies, middleware)
            .map_err(|error| diagnostics::Error::new(explain(&*error)))
    }

    /// Writes the interfaces of a component's dependencies into its build directory.
    pub(super) async fn describe_dependencies(&self, component: &Component, directory: &Path) {
        if component.dependencies.is_empty() {
            return;
        }
        let path = directory.join(DEPENDENCIES_FILE);
        let loaded = self.load_all(&component.dependencies).await;
        let written = loaded.map_err(Into::into).and_then(describe).and_then(|text| {
            if std::fs::read_to_string(&path).is_ok_and(|old| old == text) {
                return Ok(());
            }
            Ok(skep_durable::replace(&path, text.as_bytes(), skep_durable::SHARED)?)
        });
        // Only some projects read the file.
        if let Err(error) = written {
            (self.job.note)(&format!(
                "Warning: cannot write {}: {}",
                path.display(),
                explain(&*error)
            ));
        }
    }

    async fn load_all<'a>(&self, dependencies: &'a [Dependency]) -> Result<Vec<Loaded<'a>>> {
        let mut loaded = Vec::new();
        for dependency in dependencies {
            loaded.push((dependency, self.load(&dependency.source).await?));
        }
        Ok(loaded)
    }
}

type Loaded<'a> = (&'a Dependency, Vec<u8>);

fn link(
    wasm: Vec<u8>,
    dependencies: Vec<Loaded<'_>>,
    middleware: Vec<Loaded<'_>>,
) -> Fallible<Vec<u8>> {
    let mut graph = Graph::default();
    let mut outer = graph.add(componentize(wasm)?)?;
    let mut provided = BTreeSet::new();
    for (dependency, wasm) in dependencies {
        graph
            .provide(&outer, dependency, wasm, &mut provided)
            .map_err(|error| format!("dependency `{}`: {}", dependency.name, explain(&*error)))?;
    }
    for (index, (dependency, wasm)) in middleware.into_iter().enumerate().rev() {
        outer = graph
            .wrap(&outer, dependency, wasm)
            .map_err(|error| format!("middleware {}: {}", index + 1, explain(&*error)))?;
    }
    graph.finish(&outer)
}

#[derive(Default)]
struct Graph(CompositionGraph);

struct Instance {
    node: NodeId,
    imports: Vec<String>,
    exports: Vec<String>,
}

impl Graph {
    fn add(&mut self, wasm: Vec<u8>) -> Fallible<Instance> {
        let name = format!("part{}", self.0.packages().count());
        let package = Package::from_bytes(&name, None, wasm, self.0.types_mut())?;
        let world = &self.0.types()[package.ty()];
        let imports = world.imports.keys().cloned().collect();
        let exports = world.exports.keys().cloned().collect();
        let package = self.0.register_package(package)?;
        Ok(Instance { node: self.0.instantiate(package), imports, exports })
    }

    /// Adds a dependency. Stubs replace the interfaces that it does not inherit.
    fn add_confined(&mut self, dependency: &Dependency, wasm: Vec<u8>) -> Fallible<Instance> {
        let wasm = componentize(wasm)?;
        let Some(stubs) = deny::stubs(&wasm, &dependency.denied)? else { return self.add(wasm) };
        let mut inner = Self::default();
        let stubs = inner.add(stubs)?;
        let instance = inner.add(wasm)?;
        for name in &stubs.exports {
            inner.connect(&stubs, name, &instance, name)?;
        }
        self.add(inner.finish(&instance)?)
    }

    fn provide(
        &mut self,
        parent: &Instance,
        dependency: &Dependency,
        wasm: Vec<u8>,
        provided: &mut BTreeSet<String>,
    ) -> Fallible<()> {
        let imports = parent.imports.iter().filter(|import| covers(&dependency.name, import));
        let imports = Vec::from_iter(imports);
        if imports.is_empty() {
            return Err("the component has no such import".into());
        }
        let provider = self.add_confined(dependency, wasm)?;
        for import in imports {
            if !provided.insert(import.clone()) {
                return Err(format!("another dependency also provides `{import}`").into());
            }
            self.connect(&provider, dependency.export.as_ref().unwrap_or(import), parent, import)?;
        }
        Ok(())
    }

    /// Puts middleware in front of `inner`.
    fn wrap(&mut self, inner: &Instance, of: &Dependency, wasm: Vec<u8>) -> Fallible<Instance> {
        let outer = self.add_confined(of, wasm)?;
        let handler = |names: &[String]| names.iter().find(|name| covers(HANDLER, name)).cloned();
        let (Some(import), Some(_)) = (handler(&outer.imports), handler(&outer.exports)) else {
            return Err(format!("it must import and export `{HANDLER}`").into());
        };
        let export = handler(&inner.exports).ok_or_else(|| {
            format!("the component behind it must export `{HANDLER}` of WASI 0.3")
        })?;
        self.connect(inner, &export, &outer, &import)?;
        Ok(outer)
    }

    fn connect(
        &mut self,
        from: &Instance,
        export: &str,
        to: &Instance,
        import: &str,
    ) -> Fallible<()> {
        if !from.exports.iter().any(|name| name == export) {
            return Err(format!("it exports {:?}, but not `{export}`", from.exports).into());
        }
        let argument = self.0.alias_instance_export(from.node, export)?;
        Ok(self.0.set_instantiation_argument(to.node, import, argument)?)
    }

    /// Encodes a component that has the exports of `outer`, and all imports that are still open.
    fn finish(mut self, outer: &Instance) -> Fallible<Vec<u8>> {
        for name in &outer.exports {
            let export = self.0.alias_instance_export(outer.node, name)?;
            self.0.export(export, name)?;
        }
        Ok(self.0.encode(EncodeOptions::default())?)
    }
}

/// Whether a dependency's name selects an import. It may leave out the interface and the version.
fn covers(name: &str, import: &str) -> bool {
    let (package, interface, version) = split_name(name);
    let other = split_name(import);
    package == other.0
        && (interface.is_none() || interface == other.1)
        && (version.is_none() || version == other.2)
}

fn split_name(name: &str) -> (&str, Option<&str>, Option<&str>) {
    let (path, version) = name.split_once('@').map_or((name, None), |(path, v)| (path, Some(v)));
    let (package, interface) = path.split_once('/').map_or((path, None), |(p, i)| (p, Some(i)));
    (package, interface, version)
}

/// Turns a preview 1 module into a component.
fn componentize(wasm: Vec<u8>) -> Fallible<Vec<u8>> {
    if !wasm.starts_with(b"\0asm\x01\0\0\0") {
        return Ok(wasm);
    }
    let encode = |adapter| {
        ComponentEncoder::default().module(&wasm)?.adapter(ADAPTER_NAME, adapter)?.encode()
    };
    // The command adapter accepts only a module that exports `_start`.
    Ok(encode(COMMAND_ADAPTER).or_else(|_| encode(REACTOR_ADAPTER))?)
}

pub(super) fn decode(wasm: &[u8]) -> Fallible<(Resolve, WorldId)> {
    match wit_component::decode(wasm)? {
        DecodedWasm::Component(resolve, world) => Ok((resolve, world)),
        DecodedWasm::WitPackage(..) => Err("it is a WIT package, not a component".into()),
    }
}

/// A WIT world that imports what the dependencies provide.
fn describe(dependencies: Vec<Loaded<'_>>) -> Fallible<String> {
    let mut imports = String::new();
    let mut packages = BTreeMap::new();
    for (dependency, wasm) in dependencies {
        if dependency.export.is_some() || !dependency.name.contains(':') {
            return Err(format!("`{}` is renamed, or is a function", dependency.name).into());
        }
        let (resolve, world) = decode(&componentize(wasm)?)?;
        let mut needed = Vec::new();
        for key in resolve.worlds[world].exports.keys() {
            let name = resolve.name_world_key(key);
            if let WorldKey::Interface(id) = key
                && covers(&dependency.name, &name)
            {
                // `%` lets a keyword be a name.
                imports.push_str(&format!("  import {};\n", name.replace('/', "/%")));
                needed.extend(resolve.interfaces[*id].package);
            }
        }
        while let Some(id) = needed.pop() {
            let mut printer = WitPrinter::new(OutputToString::default());
            printer.print_package(&resolve, id, false)?;
            packages.insert(resolve.packages[id].name.to_string(), printer.output.to_string());
            needed.extend(resolve.package_direct_deps(id));
        }
    }
    let packages = Vec::from_iter(packages.into_values()).join("\n");
    let header = "// Generated by `skep build` from spin.toml.\npackage root:component;";
    Ok(format!("{header}\n\nworld root {{\n{imports}}}\n\n{packages}"))
}

/// An error with its causes.
fn explain(error: &(dyn Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |&error| error.source());
    causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dependency_may_leave_out_the_interface_and_the_version() {
        for name in ["a:b", "a:b@1.0.0", "a:b/c", "a:b/c@1.0.0"] {
            assert!(covers(name, "a:b/c@1.0.0"), "{name}");
        }
        for name in ["a", "a:bc", "a:b@1.0.1", "a:b/d", "c"] {
            assert!(!covers(name, "a:b/c@1.0.0"), "{name}");
        }
        assert!(covers("add", "add") && !covers("a:b/c@1.0.0", "a:b/c"));
    }
}
