//! Name resolution in statically linked binaries.

/// Restricts host lookups to `/etc/hosts` and DNS in a static glibc build; otherwise does nothing.
///
/// Any other source in `nsswitch.conf`, such as mDNS, is a plug-in for the machine's own glibc, which
/// can crash a binary that contains another version.
pub fn use_built_in_resolvers() {
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    #[expect(unsafe_code, reason = "glibc has no other way to override nsswitch.conf")]
    {
        use std::ffi::{c_char, c_int};
        unsafe extern "C" {
            fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
        }
        // SAFETY: both arguments are static C strings. glibc never frees a service list, so a
        // concurrent lookup sees the old one or the new one.
        unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
    }
}
