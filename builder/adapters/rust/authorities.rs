//! The certificate authorities that a task trusts, in DER format.

mod host;

pub(crate) fn of_node<T: From<Vec<u8>>>() -> Vec<T> {
    host::support::node_authorities().into_iter().map(T::from).collect()
}

pub(crate) fn of_server<T: From<Vec<u8>>>(name: &str) -> Vec<T> {
    host::support::server_authorities(name).into_iter().map(T::from).collect()
}
