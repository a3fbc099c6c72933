//! Links a component with its dependencies and middleware into one component.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use wit_component::{DecodedWasm, OutputToString, WitPrinter};
use wit_parser::{Resolve, WorldId, WorldKey};

use super::{Project, deny};
use crate::diagnostics::{self, Result, warnings};
use crate::formats::spin::app::{Component, Dependency};
use crate::perform::composition::graph::{Fallible, Graph, Instance, componentize, explain};

/// Spin's SDKs generate bindings from this file.
const DEPENDENCIES_FILE: &str = "spin-dependencies.wit";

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
            (self.job.note)(&warnings::unwritten(path.display(), explain(&*error)));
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
            .add_confined(dependency, wasm)
            .and_then(|next| graph.wrap(&outer, &next).map(|()| next))
            .map_err(|error| format!("middleware {}: {}", index + 1, explain(&*error)))?;
    }
    graph.finish(&outer)
}

impl Graph {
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
