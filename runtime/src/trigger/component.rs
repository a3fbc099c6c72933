//! A component that is ready to run: checked, loaded, linked.

use std::path::Path;
use std::sync::Arc;

use skep_api::{Digest, GrantExtension, WorkloadKind};
use tokio::sync::Semaphore;
use wasmtime::component::Component as Code;
use wasmtime_wasi::p2;
use wasmtime_wasi_http::p2::bindings::ProxyPre;

use crate::code::cache::{CodeCache, Entry};
use crate::code::compiler::{CompileElsewhere, Compiled};
use crate::code::error::PrepareError;
use crate::code::target::{OWN, Target};
use crate::host::engine::{Engines, Host, POOL_METADATA_MAX};
use crate::host::interfaces::{Line, entry, is_wasi_0_3};
use crate::host::link_with_traps;
use crate::limits::instance::{GUEST_STACK_MAX, INSTANCE_METADATA_MAX};
#[cfg(feature = "wasi-0-3")]
use crate::trigger::entry::EntryPoint;
use crate::trigger::{command, http};

/// A component that is ready to run. Cheap to clone; its code stays loaded while a clone lives.
#[derive(Clone)]
pub struct Component(pub(crate) Arc<Prepared>);

pub(crate) struct Prepared {
    digest: Digest,
    imports: Vec<String>,
    exports: Vec<String>,
    /// The imported interfaces and functions that trap, because the host lacks them.
    missing: Vec<String>,
    pub(crate) workload: Workload,
    /// The same outside the pool, where a pooled memory can be smaller than a task's limit.
    unpooled: Option<Workload>,
    /// The same in the resident pool, with that pool's free slots.
    resident: Option<(http::Linked, Arc<Semaphore>)>,
    /// The most that the stack and metadata of one instance can take.
    pub(crate) instance_overhead: u64,
}

/// What a component is, linked with the host.
pub(crate) enum Workload {
    Command(command::Linked),
    Http(http::Linked),
}

impl Component {
    /// The digest of its bytes.
    pub fn digest(&self) -> Digest {
        self.0.digest
    }

    /// What it is.
    pub fn kind(&self) -> WorkloadKind {
        match self.0.workload {
            Workload::Command(_) => WorkloadKind::Command,
            Workload::Http(_) => WorkloadKind::Http,
        }
    }

    /// Its HTTP handler, in the engine that suits a task with this memory limit.
    pub(crate) fn handler(&self, memory_limit: u64) -> Option<&http::Linked> {
        let unpooled = self.0.unpooled.as_ref().filter(|_| !OWN.fits_pool(memory_limit));
        match unpooled.unwrap_or(&self.0.workload) {
            Workload::Http(linked) => Some(linked),
            Workload::Command(_) => None,
        }
    }

    /// Its HTTP handler in the resident pool, if that suits it and a task with this memory limit.
    pub(crate) fn resident_handler(
        &self,
        memory_limit: u64,
    ) -> Option<(http::Linked, Arc<Semaphore>)> {
        self.0.resident.clone().filter(|_| self.0.unpooled.is_none() || OWN.fits_pool(memory_limit))
    }

    /// What it imports, sorted.
    pub fn imports(&self) -> &[String] {
        &self.0.imports
    }

    /// What it exports, sorted.
    pub fn exports(&self) -> &[String] {
        &self.0.exports
    }

    /// Refuses the component if the swarm's settings, as the grant carries them, forbid it.
    pub fn check_policy(&self, grant: &GrantExtension) -> Result<(), skep_api::Error> {
        let Prepared { imports, exports, missing, .. } = &*self.0;
        if grant.strict_imports && !missing.is_empty() {
            return Err(PrepareError::Imports(missing.clone()).into());
        }
        match exports.iter().chain(imports).find(|name| is_wasi_0_3(name)) {
            Some(name) if grant.deny_wasi_0_3 => Err(skep_api::Error::invalid(format!(
                "the component uses WASI 0.3 (`{name}`), which is not allowed for this service; \
                 see `skep swarm update --wasi-0-3`"
            ))),
            _ => Ok(()),
        }
    }
}

/// The component from the cache, if its code is there, and `others` vouch for it who were to make it.
/// Blocks.
pub(crate) fn load_cached(
    engines: &Engines,
    cache: &CodeCache,
    target: &Target,
    digest: Digest,
    others: Option<&dyn CompileElsewhere>,
) -> Result<Option<Component>, PrepareError> {
    let Some((path, kept)) = cache.find(&digest) else { return Ok(None) };
    let host = engines.on_demand().map_err(PrepareError::Engine)?;
    let made = Compiled { component: digest, engine: target.engine(), code: kept.code };
    let vouched = others.map_or(Ok(()), |others| others.check(&made, &kept.proof));
    let code = vouched.map_err(|error| error.to_string());
    match code.and_then(|()| load_file(host, &path).map_err(|error| format!("{error:#}"))) {
        Ok(code) => link(engines, digest, code, |host| load_file(host, &path)).map(Some),
        // The fingerprint should have kept such code away; or who made it is not trusted any more.
        Err(error) => {
            tracing::warn!(error, component = %digest, "compiled code is not usable");
            cache.remove(&digest);
            Ok(None)
        }
    }
}

/// The component whose code was just compiled. Blocks.
pub(crate) fn load_compiled(
    engines: &Engines,
    entry: &Entry,
    digest: Digest,
) -> Result<Component, PrepareError> {
    let host = engines.on_demand().map_err(PrepareError::Engine)?;
    let code = load_file(host, &entry.path);
    let code = code.map_err(|error| PrepareError::Compile(format!("{error:#}")))?;
    link(engines, digest, code, |host| load_file(host, &entry.path))
}

/// Code that the daemon has verified for a confined process.
pub(crate) enum Received<'a> {
    File(&'a Path),
    Bytes(Vec<u8>),
}

/// Blocks.
pub(crate) fn load_received(
    engines: &Engines,
    code: &Received<'_>,
    digest: Digest,
) -> Result<Component, PrepareError> {
    let load = |host: &Host| match code {
        Received::File(path) => load_file(host, path),
        // SAFETY: the bytes are a cache entry, as in `load_file`.
        #[expect(unsafe_code, reason = "compiled code is trusted: the cache checked its digest")]
        Received::Bytes(bytes) => unsafe { Code::deserialize(&host.engine, bytes) },
    };
    let code = load(engines.on_demand().map_err(PrepareError::Engine)?);
    link(engines, digest, code.map_err(|error| PrepareError::Compile(format!("{error:#}")))?, load)
}

/// Checks what the component wants and is, and links it in the engine for its kind.
fn link(
    engines: &Engines,
    digest: Digest,
    code: Code,
    reload: impl Fn(&Host) -> wasmtime::Result<Code>,
) -> Result<Component, PrepareError> {
    let host = engines.on_demand().map_err(PrepareError::Engine)?;
    let ty = code.component_type();
    let mut imports: Vec<_> = ty.imports(&host.engine).map(|(name, _)| name.to_owned()).collect();
    let mut exports: Vec<_> = ty.exports(&host.engine).map(|(name, _)| name.to_owned()).collect();
    imports.sort();
    exports.sort();
    let entry = entry(exports.iter().map(String::as_str));
    let (kind, line) = entry.ok_or(PrepareError::NotRunnable)?;
    // An HTTP component that does not fit the pool runs without it.
    let pool = (kind == WorkloadKind::Http).then(|| engines.pooled().ok()).flatten();
    let pooled = pool.and_then(|pool| Some((pool, reload(pool).ok()?)));
    let is_oversized = pool.is_some() && pooled.is_none();
    let metadata = if is_oversized { INSTANCE_METADATA_MAX } else { POOL_METADATA_MAX };
    let needs_both = pooled.is_some() && OWN.memories_can_move();
    let unpooled = needs_both.then(|| link_in(host, &code, kind, line)).transpose()?;
    let is_fresh_each_time = pooled.is_some() && !matches!(line, Line::Wasi03);
    let resident = is_fresh_each_time.then(|| link_resident(engines, &code, line, &reload));
    let (host, code) = pooled.unwrap_or((host, code));
    let (workload, missing) = link_in(host, &code, kind, line)?;
    Ok(Component(Arc::new(Prepared {
        digest,
        imports,
        exports,
        missing,
        workload,
        unpooled: unpooled.map(|(workload, _)| workload),
        resident: resident.flatten(),
        instance_overhead: GUEST_STACK_MAX + metadata,
    })))
}

fn link_resident(
    engines: &Engines,
    code: &Code,
    line: Line,
    reload: impl Fn(&Host) -> wasmtime::Result<Code>,
) -> Option<(http::Linked, Arc<Semaphore>)> {
    const PAGE_BYTES: usize = 64 << 10;
    let pages = usize::try_from(code.resources_required()?.max_initial_memory_size?).ok()?;
    let (host, slots) = engines.resident(pages.checked_mul(PAGE_BYTES)?)?;
    match link_in(host, &reload(host).ok()?, WorkloadKind::Http, line).ok()? {
        (Workload::Http(linked), _) => Some((linked, slots.clone())),
        (Workload::Command(_), _) => None,
    }
}

/// Links a component in one engine. Also returns the imports that trap.
fn link_in(
    host: &Host,
    code: &Code,
    kind: WorkloadKind,
    line: Line,
) -> Result<(Workload, Vec<String>), PrepareError> {
    let link_error = |error| PrepareError::Link(format!("{error:#}"));
    let linker = host.linker().map_err(PrepareError::Engine)?;
    let (pre, missing) = link_with_traps(linker, code).map_err(link_error)?;
    let workload = match kind {
        WorkloadKind::Command => match line {
            #[cfg(feature = "wasi-0-3")]
            Line::Wasi03 => EntryPoint::new(pre, "wasi:cli/run", "run").map(command::Linked::V3),
            _ => p2::bindings::CommandPre::new(pre).map(command::Linked::V2),
        }
        .map(Workload::Command),
        WorkloadKind::Http => match line {
            #[cfg(feature = "wasi-0-3")]
            Line::Wasi03 => {
                EntryPoint::new(pre, "wasi:http/handler", "handle").map(http::Linked::V3)
            }
            _ => ProxyPre::new(pre).map(http::Linked::V2),
        }
        .map(Workload::Http),
    };
    Ok((workload.map_err(link_error)?, missing))
}

fn load_file(host: &Host, path: &Path) -> wasmtime::Result<Code> {
    // SAFETY: the bytes are what wasmtime's compiler gave this program, an earlier run of it, or a manager
    // who has signed them: the cache has just checked them against the SHA-256 written beside them, or has
    // just written them.
    // The mapped file does not change: entries are only ever replaced by renaming, in a folder that
    // is the node's alone.
    #[expect(unsafe_code, reason = "compiled code is trusted: the cache checked its digest")]
    unsafe {
        Code::deserialize_file(&host.engine, path)
    }
}
