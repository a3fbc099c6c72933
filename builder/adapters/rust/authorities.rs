//! The certificate authorities that a task trusts, in DER format, from `skep:program/support`.

/// The address and the length of a list, as the component model returns it.
type List = [usize; 2];

#[link(wasm_import_module = "skep:program/support@0.1.0")]
extern "C" {
    #[link_name = "node-authorities"]
    fn node_authorities(result: *mut List);
    #[link_name = "server-authorities"]
    fn server_authorities(name: *const u8, length: usize, result: *mut List);
}

pub(crate) fn of_node<T: From<Vec<u8>>>() -> Vec<T> {
    // SAFETY: the signature is that of the interface.
    receive(|result| unsafe { node_authorities(result) })
}

pub(crate) fn of_server<T: From<Vec<u8>>>(name: &str) -> Vec<T> {
    // SAFETY: the same, and the host only reads the name.
    receive(|result| unsafe { server_authorities(name.as_ptr(), name.len(), result) })
}

fn receive<T: From<Vec<u8>>>(call: impl FnOnce(*mut List)) -> Vec<T> {
    let mut all = [0; 2];
    call(&mut all);
    own::<List>(all).into_iter().map(|der| own::<u8>(der).into()).collect()
}

fn own<T>([address, length]: List) -> Vec<T> {
    // SAFETY: the host has filled exactly this much memory from the program's allocator.
    unsafe { Vec::from_raw_parts(address as *mut T, length, length) }
}
