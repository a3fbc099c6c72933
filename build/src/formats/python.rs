//! What a Python module defines at its top level.

/// Spin's SDK.
pub(crate) const SDK: &str = "spin_sdk";
/// The classes that componentize-py looks for, and the SDK's worlds that export them.
pub(crate) const HANDLERS: [(&str, &str); 4] = [
    ("HttpHandler", "http-trigger"),
    ("RedisHandler", "redis-trigger"),
    // Up to version 3 of the SDK.
    ("IncomingHandler", "spin-http"),
    ("InboundRedis", "spin-redis"),
];

/// A class is defined, assigned or imported in a line that is not indented.
pub(crate) fn has_class(source: &str, class: &str) -> bool {
    let statements = source.lines().filter(|line| line.starts_with(char::is_alphabetic));
    let code = statements.map(|line| line.split(['#', '(', '=', '"']).next().unwrap_or(line));
    code.filter(|code| {
        code.starts_with("class ") || code.starts_with("from ") || code.trim() == class
    })
    .any(|code| code.split([' ', ',', ':']).any(|word| word == class))
}

/// Whether a line assigns, defines or imports `name` at the top level.
pub(crate) fn binds(line: &str, name: &str) -> bool {
    let line = line.split('#').next().unwrap_or(line);
    if let Some((_, items)) =
        line.strip_prefix("from ").and_then(|rest| rest.split_once(" import "))
    {
        return items.split(',').any(|item| item.split_whitespace().next_back() == Some(name));
    }
    match line.trim_start_matches("async ").strip_prefix("def ") {
        Some(function) => function.split('(').next() == Some(name),
        None => {
            line.strip_prefix(name).is_some_and(|rest| rest.trim_start().starts_with(['=', ':']))
        }
    }
}
