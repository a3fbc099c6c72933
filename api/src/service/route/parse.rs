//! Parses and validates the label `skep.routes`.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Map, Value};

use super::{RateLimit, RouteSpec, RouteTls, normalize_url_path, options};
use crate::{Bytes, CollectMap, Error, Result, ServiceOption, excerpt, parse_duration};

/// The limits of DNS.
const HOST_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;
/// Enough for a canary with a hundredth of a percent.
const WEIGHT_MAX: u32 = 10_000;
/// Nodes count in memory, so a longer period would not be enforced reliably.
const RATE_PERIOD_MAX: Duration = Duration::from_secs(24 * 3600);
/// Each is a route with a certificate, which repeats the path.
const REDIRECTS_MAX: usize = 32;
/// The only header that a redirect takes over. It has no effect unless each host sends it.
const HSTS: &str = "strict-transport-security";
/// Several times its longest valid value. Each redirect holds a copy.
const HSTS_BYTES_MAX: usize = 256;
const KEYS: &str = "host, path, port, strip_prefix, weight, max_body, rate_limit, tls, \
                    redirect_from, sticky, compress, basic_auth, allow_from, headers, maintenance \
                    or protocol";

pub(super) fn list(text: &str) -> Result<Vec<RouteSpec>> {
    let text = text.trim();
    let routes: Vec<RouteSpec> = if text.starts_with(['[', '{']) {
        let rule = r#"JSON such as `[{"host": "example.com", "port": 8080}]`"#;
        match serde_json::from_str(text).map_err(|_| refused("the long form", text, rule))? {
            Value::Array(list) => entries(&list)?,
            single => entries(&[single])?,
        }
    } else if text.is_empty() {
        Vec::new()
    } else {
        text.split(',').map(short).collect::<Result<_>>()?
    };
    let mut seen = BTreeSet::new();
    if let Some(twice) = routes.iter().find(|route| !seen.insert((&route.host, &route.path))) {
        return Err(refused("route", &twice.to_string(), "listed only once"));
    }
    Ok(routes)
}

/// The entries of a label as they are written. [`list`] returns their routes first, in this order.
pub(super) fn written(label: &str) -> Vec<Value> {
    match serde_json::from_str(label) {
        Ok(Value::Array(entries)) => entries,
        Ok(single @ Value::Object(_)) => vec![single],
        _ => label.trim().split_terminator(',').map(|short| short.trim().into()).collect(),
    }
}

fn entries(list: &[Value]) -> Result<Vec<RouteSpec>> {
    let mut routes = list.iter().map(entry).collect::<Result<Vec<_>>>()?;
    for (index, value) in list.iter().enumerate() {
        if let Some(hosts) = value.get("redirect_from") {
            let redirects = redirects(&routes[index], &ServiceOption::label_value(hosts))?;
            routes.extend(redirects);
        }
    }
    Ok(routes)
}

/// The routes that redirect from `hosts` to `target`.
fn redirects(target: &RouteSpec, hosts: &str) -> Result<Vec<RouteSpec>> {
    let invalid = |rule: &str| refused("redirect_from", hosts, rule);
    if hosts.is_empty() {
        return Ok(Vec::new());
    }
    if target.wildcard_domain().is_some() {
        return Err(invalid("left out when `host` is a wildcard"));
    }
    if hosts.contains([':', '/']) {
        return Err(invalid("a list of host names, without a scheme, a port or a path"));
    }
    if hosts.split(',').count() > REDIRECTS_MAX {
        return Err(invalid(&format!("at most {REDIRECTS_MAX} hosts")));
    }
    let hsts = target.headers.get(HSTS).filter(|value| value.len() <= HSTS_BYTES_MAX);
    let redirect = |name: &str| {
        Ok(RouteSpec {
            host: host(name.trim())?,
            path: target.path.clone(),
            // The services that share a route can share its redirects.
            weight: target.weight,
            tls: target.tls.clone(),
            redirect_to: Some(target.host.clone()),
            headers: hsts.map(|value| (HSTS.to_owned(), value.clone())).into_iter().collect_map(),
            ..RouteSpec::default()
        })
    };
    hosts.split(',').map(redirect).collect()
}

pub(super) fn entry(value: &Value) -> Result<RouteSpec> {
    match value {
        Value::String(text) => short(text),
        Value::Object(fields) => long(fields),
        other => Err(refused("route", &other.to_string(), "`HOST[/PATH]` or a mapping")),
    }
}

fn short(text: &str) -> Result<RouteSpec> {
    let text = text.trim();
    let (name, prefix) = text.split_at(text.find('/').unwrap_or(text.len()));
    if name.contains(':') {
        return Err(refused("route", text, "`HOST[/PATH]`, without a scheme or a port")
            .hint("to set the service's port, write `{host: example.com, port: 8080}`"));
    }
    Ok(RouteSpec { host: host(name)?, path: path(prefix)?, ..RouteSpec::default() })
}

fn long(fields: &Map<String, Value>) -> Result<RouteSpec> {
    let Some(Value::String(host)) = fields.get("host") else {
        let written = Value::Object(fields.clone()).to_string();
        return Err(refused("route", &written, "a mapping with a `host`"));
    };
    let mut route = short(host)?;
    for (key, value) in fields {
        // Interpolated numbers and booleans are strings.
        let text = ServiceOption::label_value(value);
        let invalid = |rule: &str| refused(key, &text, rule);
        let flag = || text.parse::<bool>().map_err(|_| invalid("`true` or `false`"));
        match key.as_str() {
            "redirect_from" if value.is_boolean() => {
                return Err(invalid("a list of host names, such as `[www.example.com]`"));
            }
            "host" | "redirect_from" => {}
            "path" if route.path.is_empty() => route.path = path(&text)?,
            "path" => return Err(invalid("left out when `host` includes a path")),
            "port" => {
                let port = text.parse().ok().filter(|port| *port > 0);
                route.port = Some(port.ok_or_else(|| invalid("between 1 and 65535"))?);
            }
            "strip_prefix" => route.strip_prefix = flag()?,
            "weight" => {
                let weight = text.parse().ok().filter(|weight| *weight <= WEIGHT_MAX);
                let rule = format!("a whole number between 0 and {WEIGHT_MAX}");
                route.weight = Some(weight.ok_or_else(|| invalid(&rule))?);
            }
            "max_body" => {
                let size = text.parse::<Bytes>().ok().map(|size| size.0).filter(|size| *size > 0);
                let rule = "a size above zero, such as `10MB`";
                route.max_body_bytes = Some(size.ok_or_else(|| invalid(rule))?);
            }
            "rate_limit" => {
                let rule = "like `100/s` or `20/5m`, above zero and with a period of at most 24h";
                route.rate_limit = Some(rate(&text).ok_or_else(|| invalid(rule))?);
            }
            "tls" => {
                let rule = "`auto`, `acme`, `local`, `off` or `{secret: NAME}`";
                route.tls = tls(value).ok_or_else(|| invalid(rule))?;
            }
            "sticky" => route.sticky = flag()?,
            "compress" => route.compress = flag()?,
            "protocol" if text == "http" || text == "h2c" => route.h2c = text == "h2c",
            "protocol" => return Err(invalid("`http`, or `h2c` for HTTP/2 and gRPC")),
            "basic_auth" => route.basic_auth = Some(options::basic_auth(value)?),
            "allow_from" => route.allow_from = Some(text.clone().try_into()?),
            "headers" => route.headers = options::headers(value)?,
            "maintenance" => route.maintenance = options::maintenance(value)?,
            _ => return Err(refused("key", key, KEYS)),
        }
    }
    Ok(route)
}

fn host(text: &str) -> Result<String> {
    if text.is_empty() {
        return Err(refused("host", text, "a DNS name")
            .hint("a route needs a host before its path, as in `example.com/api`"));
    }
    if !text.is_ascii() {
        return Err(refused("host", text, "ASCII").hint("write it in Punycode, with `xn--`"));
    }
    let host = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    let is_label = |label: &str| {
        (1..=LABEL_BYTES_MAX).contains(&label.len())
            && label.trim_matches('-') == label
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let domain = host.strip_prefix("*.").unwrap_or(&host);
    if host.len() > HOST_BYTES_MAX || !domain.split('.').all(is_label) {
        let rule = "a DNS name such as `shop.example.com` or `*.example.com`";
        return Err(refused("host", text, rule));
    }
    if domain.rsplit('.').take(1).flat_map(str::bytes).all(|byte| byte.is_ascii_digit()) {
        return Err(refused("host", text, "a DNS name, not an IP address")
            .hint("to reach a service by address, publish a port"));
    }
    Ok(host)
}

fn path(text: &str) -> Result<String> {
    let is_allowed =
        |byte: u8| byte.is_ascii_alphanumeric() || b"/-._~%!$&'()+;=:@".contains(&byte);
    let is_escape =
        |rest: &str| rest.get(..2).is_some_and(|hex| hex.bytes().all(|b| b.is_ascii_hexdigit()));
    if text.len() > RouteSpec::PATH_BYTES_MAX {
        return Err(refused(
            "path",
            text,
            &format!("at most {} bytes long", RouteSpec::PATH_BYTES_MAX),
        ));
    }
    let prefix = text.strip_suffix('/').unwrap_or(text);
    let is_valid = (prefix.is_empty() || prefix.starts_with('/'))
        && prefix.bytes().all(is_allowed)
        && prefix.split('%').skip(1).all(is_escape)
        && prefix
            .split('/')
            .skip(1)
            .all(|segment| normalize_url_path(&format!("/{segment}")) != "/");
    if !is_valid {
        return Err(refused("path", text, "a prefix such as `/api/v1`").hint(
            "a prefix covers everything below it, without `*`; percent-encode special characters",
        ));
    }
    Ok(normalize_url_path(prefix).into_owned())
}

pub(super) fn rate(text: &str) -> Option<RateLimit> {
    let (requests, period) = text.split_once('/').unwrap_or((text, "s"));
    let period = match period.trim() {
        unit @ ("s" | "m" | "h") => parse_duration(&format!("1{unit}")),
        period => parse_duration(period),
    };
    Some(RateLimit {
        requests: requests.trim().parse().ok().filter(|requests| *requests > 0)?,
        period: period.ok().filter(|period| !period.is_zero() && *period <= RATE_PERIOD_MAX)?,
    })
}

fn tls(value: &Value) -> Option<RouteTls> {
    match ServiceOption::label_value(value).as_str() {
        "true" => Some(RouteTls::Auto),
        "false" => Some(RouteTls::Off),
        _ => {
            let tls = serde_json::from_value(value.clone()).ok();
            tls.filter(|tls| *tls != RouteTls::Secret(String::new()))
        }
    }
}

pub(super) fn refused(subject: &str, value: &str, rule: &str) -> Error {
    let label = RouteSpec::LABEL;
    Error::invalid_option(label, format!("{subject} `{}` must be {rule}", excerpt(value)))
}
