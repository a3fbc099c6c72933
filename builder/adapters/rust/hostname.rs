//! A task's name, as Skep's other languages give it.

pub(crate) fn name() -> std::ffi::OsString {
    std::env::var_os("HOSTNAME").unwrap_or_else(|| "localhost".into())
}

pub(crate) fn get() -> std::io::Result<std::ffi::OsString> {
    Ok(name())
}
