//! The names of Spin's ABI from before components.
//!
//! Its modules pass values as components do, but have other names for the functions of the unversioned
//! `fermyon:spin` interfaces. The image store describes such a module by those interfaces, and the
//! compiler renames its functions.

/// The interface and function that a module's import stands for, if it is one of that ABI.
pub fn import<'a>(module: &str, function: &'a str) -> Option<(&'static str, &'a str)> {
    let interface = match module {
        "wasi-outbound-http" if function == "request" => {
            return Some(("fermyon:spin/http", "send-request"));
        }
        "key-value" => "fermyon:spin/key-value",
        "llm" => "fermyon:spin/llm",
        "outbound-mysql" => "fermyon:spin/mysql",
        "outbound-pg" => "fermyon:spin/postgres",
        "outbound-redis" => "fermyon:spin/redis",
        "spin-config" => "fermyon:spin/config",
        "sqlite" => "fermyon:spin/sqlite",
        _ => return None,
    };
    Some((interface, function))
}

/// The interface and function that a module's export stands for, if it is one of that ABI.
pub fn export(function: &str) -> Option<(&'static str, &'static str)> {
    match function {
        "handle-http-request" => Some(("fermyon:spin/inbound-http", "handle-request")),
        "handle-redis-message" => Some(("fermyon:spin/inbound-redis", "handle-message")),
        _ => None,
    }
}
