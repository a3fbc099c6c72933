//! A swarm's settings, as flags change them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use skep_api::{ClusterSpec, Compat, parse_duration};

use crate::args::{Settings, SwarmUpdate};
use crate::error::{CliError, CliResult};
use crate::{out, warnings};

/// Applies only the given flags.
pub(super) fn change(
    spec: &mut ClusterSpec,
    args: &Settings,
    autolock: Option<bool>,
) -> CliResult<()> {
    refuse_external(args.external_ca.as_deref())?;
    if let Some(limit) = args.task_history_limit {
        spec.task_history_limit = limit;
    }
    if let Some(period) = &args.dispatcher_heartbeat {
        spec.heartbeat_period = duration("--dispatcher-heartbeat", period)?;
    }
    if let Some(expiry) = &args.cert_expiry {
        spec.node_cert_expiry = duration("--cert-expiry", expiry)?;
    }
    if let Some(entries) = args.snapshot_interval {
        spec.snapshot_interval = entries;
    }
    if let Some(whose) = &args.compat {
        let known = [Compat::Skep, Compat::Swarm];
        spec.compat = known
            .into_iter()
            .find(|compat| compat.name() == whose)
            .ok_or_else(|| CliError::flag("--compat", whose, &"expected skep or swarm"))?;
    }
    if let Some(word) = &args.default_egress {
        spec.default_egress = word
            .parse()
            .map_err(|_| CliError::flag("--default-egress", word, &"expected allow or deny"))?;
    }
    if let Some(autolock) = autolock {
        spec.autolock = autolock;
    }
    if args.max_snapshots.is_some_and(|snapshots| snapshots > 0) {
        out::warn(warnings::unused_max_snapshots());
    }
    Ok(())
}

/// The values that flags give for Skep's own settings.
pub(super) fn own(args: &SwarmUpdate) -> BTreeMap<String, String> {
    let flags = [
        ("strict-imports", args.strict_imports.map(|strict| strict.to_string())),
        ("replicate-stores", args.replicate_stores.map(|on| on.to_string())),
        ("trusted-proxy", args.trusted_proxy.as_ref().map(|networks| networks.join(","))),
        ("reserved-names", args.reserved_names.as_ref().map(|names| names.join(","))),
        ("revision-history-limit", args.revision_history_limit.clone()),
        ("stack-image-quota", args.stack_image_quota.clone()),
        ("tenant-domain", args.tenant_domain.clone()),
        ("ui-host", args.ui_host.clone()),
        ("ui-secret", args.ui_secret.clone()),
        ("volume-affinity", args.volume_affinity.clone()),
        ("wasi-0-3", args.wasi_0_3.clone()),
    ];
    flags.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
}

/// Reads a flag's duration.
pub(crate) fn duration(flag: &str, text: &str) -> CliResult<Duration> {
    parse_duration(text).map_err(|error| {
        CliError::flag(flag, text, &error).hint("durations need a unit, such as 500ms, 5s or 2160h")
    })
}

/// Refuses `--external-ca`.
pub(super) fn refuse_external(given: Option<&str>) -> CliResult<()> {
    let Some(_) = given else { return Ok(()) };
    Err(CliError::new(
        "external certificate authorities are not supported: a swarm signs its own \
        certificates",
    )
    .hint("to use your own root CA, run `skep swarm ca --rotate --ca-cert FILE --ca-key FILE`")
    .code(125))
}

/// Parses the address pool, which is set only once.
pub(super) fn pool(spec: &mut ClusterSpec, pools: &[String], bits: Option<u8>) -> CliResult<()> {
    const FLAG: &str = "--default-addr-pool";
    for pool in pools {
        if !is_cidr(pool) {
            return Err(CliError::flag(FLAG, pool, &format!("invalid CIDR address: {pool}")));
        }
    }
    match pools {
        [] => {}
        [pool] => spec.default_addr_pool.clone_from(pool),
        [_, second, ..] => {
            return Err(CliError::flag(FLAG, second, &"a swarm can have only one address pool")
                .hint("use one larger pool, such as 10.0.0.0/8"));
        }
    }
    if let Some(bits) = bits {
        spec.subnet_size = bits;
    }
    Ok(())
}

fn is_cidr(text: &str) -> bool {
    let Some((address, bits)) = text.split_once('/') else { return false };
    let (Ok(address), Ok(bits)) = (address.parse::<IpAddr>(), bits.parse::<u8>()) else {
        return false;
    };
    bits <= if address.is_ipv4() { 32 } else { 128 }
}
