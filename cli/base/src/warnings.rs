//! The warnings of the commands that both binaries have.

skep_api::warnings! {
    // A condition that a daemon reports, and the commands that start or join one.
    note condition(text) = "WARNING: {text}";
    note installed_binary(error) = "WARNING: the installed binary runs instead of a later release: {error}";
    note unused_data_path_addr() = "note: --data-path-addr has no effect: tasks reach each other at --advertise-addr, \
        over port 7946/udp";
}
