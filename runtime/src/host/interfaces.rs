//! The interfaces that a component may import.
//!
//! The lists here name core WASI, and a test compares them with the linker. All other interfaces
//! are registered in [`crate::host`].

use skep_api::Workload;

use crate::PREVIEW1;

/// The versions under which the linker defines core WASI.
pub(super) const WASI_0_2: &str = "0.2.12";
pub(crate) const WASI_0_3: &str = "0.3.0";
/// A release candidate with the same types and functions as 0.3.0.
pub(crate) const WASI_0_3_RC: &str = "0.3.0-rc-2026-03-15";

/// A release line, whose versions are compatible.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Line {
    /// Our own interfaces, 0.1.x.
    Own,
    /// WASI 0.2.x.
    Wasi02,
    /// WASI 0.3.x.
    Wasi03,
}

/// The namespace of our own interfaces.
const OWN: &str = "skep:";

/// The interfaces that a component may import, as `namespace:package/interface`: WASI's at any
/// version 0.2.x, and Skep's at any version 0.1.x.
pub const HOST_INTERFACES: &[&str] = &[
    "skep:task/lifecycle",
    "wasi:cli/environment",
    "wasi:cli/exit",
    "wasi:cli/stderr",
    "wasi:cli/stdin",
    "wasi:cli/stdout",
    "wasi:cli/terminal-input",
    "wasi:cli/terminal-output",
    "wasi:cli/terminal-stderr",
    "wasi:cli/terminal-stdin",
    "wasi:cli/terminal-stdout",
    "wasi:clocks/monotonic-clock",
    "wasi:clocks/wall-clock",
    "wasi:filesystem/preopens",
    "wasi:filesystem/types",
    "wasi:http/outgoing-handler",
    "wasi:http/types",
    "wasi:io/error",
    "wasi:io/poll",
    "wasi:io/streams",
    "wasi:random/insecure",
    "wasi:random/insecure-seed",
    "wasi:random/random",
    "wasi:sockets/instance-network",
    "wasi:sockets/ip-name-lookup",
    "wasi:sockets/network",
    "wasi:sockets/tcp",
    "wasi:sockets/tcp-create-socket",
    "wasi:sockets/udp",
    "wasi:sockets/udp-create-socket",
];

/// The interfaces that a component may also import at any version 0.3.x.
#[cfg(feature = "wasi-0-3")]
pub const HOST_INTERFACES_0_3: &[&str] = &[
    "wasi:cli/environment",
    "wasi:cli/exit",
    "wasi:cli/stderr",
    "wasi:cli/stdin",
    "wasi:cli/stdout",
    "wasi:cli/terminal-input",
    "wasi:cli/terminal-output",
    "wasi:cli/terminal-stderr",
    "wasi:cli/terminal-stdin",
    "wasi:cli/terminal-stdout",
    "wasi:cli/types",
    "wasi:clocks/monotonic-clock",
    "wasi:clocks/system-clock",
    "wasi:clocks/types",
    "wasi:filesystem/preopens",
    "wasi:filesystem/types",
    "wasi:http/client",
    "wasi:http/types",
    "wasi:random/insecure",
    "wasi:random/insecure-seed",
    "wasi:random/random",
    "wasi:sockets/ip-name-lookup",
    "wasi:sockets/types",
];
#[cfg(not(feature = "wasi-0-3"))]
const HOST_INTERFACES_0_3: &[&str] = &[];

/// Whether the host provides an import such as `wasi:http/types@0.2.3`. The versions of one release
/// line are compatible. A module can import only [`PREVIEW1`] and its extension.
pub fn host_offers(import: &str) -> bool {
    is_core(import)
        || crate::host::names().any(|name| name == import)
        || crate::host::wasi_2023::provides(import)
}

/// Whether an image with this import can start. A component's import that the host lacks traps
/// when called; a module's, written `env.f`, cannot be linked.
pub fn host_links(import: &str) -> bool {
    import.contains(':') || !import.contains('.')
}

/// The platform that a node must advertise for a component with these imports. `entry` is the
/// platform that its exports require.
pub fn required_platform(entry: &str, imports: &[String]) -> String {
    let uses_0_3 = imports.iter().any(|import| is_wasi_0_3(import));
    if uses_0_3 { Workload::PLATFORM_0_3 } else { entry }.to_owned()
}

/// Whether an import or export belongs to WASI 0.3.
pub(crate) fn is_wasi_0_3(name: &str) -> bool {
    name.starts_with("wasi:") && matches!(released(name), Some((_, Line::Wasi03)))
}

/// The name under which the linker has, or would have, an import.
pub(crate) fn linked_name(import: &str) -> String {
    match released(import).filter(|_| is_core(import) && !import.ends_with(WASI_0_3_RC)) {
        Some((interface, Line::Own)) => format!("{interface}@0.1.0"),
        Some((interface, Line::Wasi02)) => format!("{interface}@{WASI_0_2}"),
        Some((interface, Line::Wasi03)) => format!("{interface}@{WASI_0_3}"),
        None => import.to_owned(),
    }
}

fn is_core(import: &str) -> bool {
    import == PREVIEW1
        || released(import).is_some_and(|(interface, line)| match line {
            Line::Own | Line::Wasi02 => HOST_INTERFACES.contains(&interface),
            Line::Wasi03 => HOST_INTERFACES_0_3.contains(&interface),
        })
}

/// The interface without its version, and its release line. `None` for any other version.
fn released(name: &str) -> Option<(&str, Line)> {
    let (interface, version) = name.split_once('@')?;
    let version = if version == WASI_0_3_RC { WASI_0_3 } else { version };
    let lines = [("0.1.", Line::Own), ("0.2.", Line::Wasi02), ("0.3.", Line::Wasi03)];
    let patch = |(begin, line)| Some((version.strip_prefix(begin)?, line));
    let (patch, line) = lines.into_iter().find_map(patch)?;
    // Any other prerelease (`0.2.0-rc-2023-12-05`) is another interface altogether.
    let is_release = !patch.is_empty() && patch.bytes().all(|b| b.is_ascii_digit());
    (is_release && interface.starts_with(OWN) == (line == Line::Own)).then_some((interface, line))
}
