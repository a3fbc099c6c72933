//! `Debug` implementations that redact the secrets in messages.
//!
//! `build.rs` does not derive `Debug` for these messages, so a missing implementation is a compile
//! error.

use std::fmt;

use crate::pb;

/// Replaces confidential bytes in debug output.
struct Hidden(usize);

impl fmt::Debug for Hidden {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "<{} bytes>", self.0)
    }
}

fn hidden(bytes: impl AsRef<[u8]>) -> Hidden {
    Hidden(bytes.as_ref().len())
}

fn hidden_if_set(bytes: &Option<Vec<u8>>) -> Option<Hidden> {
    bytes.as_ref().map(hidden)
}

/// Prints each field, or the result of the function named after it. A field that is not listed is a
/// compile error.
macro_rules! fields_of {
    ($($message:ident { $($field:ident $(: $hide:ident)?),+ $(,)? })+) => {$(
        impl fmt::Debug for pb::$message {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                let Self { $($field),+ } = self;
                let mut shown = f.debug_struct(stringify!($message));
                $(
                    $(let $field = &$hide($field);)?
                    shown.field(stringify!($field), $field);
                )+
                shown.finish()
            }
        }
    )+};
}

fields_of! {
    Assignment {
        task, service, name, desired, status, grant, ports, registry_auth: hidden_if_set, restart,
        kill_grace_ns, created_ns,
    }
    CertificateShard { shard, json: hidden }
    CommandInput { start, data: hidden_if_set, is_received }
    // A command may print what it has read.
    CommandText { stderr, data: hidden }
    ComponentSpec {
        image, command, args, env, dir, hostname, labels, mounts, secrets, configs, read_only,
        stop_grace_period_ns, healthcheck, registry_auth: hidden_if_set,
    }
    // Secrets and configs come in the same message, so neither is printed.
    Content { id, data: hidden }
    InvitationToken { text: hidden }
    NamedTokenText { text: hidden }
    PullImageRequest { image, registry_auth: hidden_if_set }
    PushImageRequest { image, registry_auth: hidden_if_set }
    SecretSpec { name, labels, data: hidden }
    // A snapshot has all secrets of the swarm in it.
    SnapshotChunk { from, to, vote, meta, offset, data: hidden, done }
    StoreReport { disk_key: hidden, stores }
    WebhookSecret { text: hidden }
}

/// Only the message name is printed for these: keys, tokens and related data.
macro_rules! nothing_of {
    ($($message:ident),+ $(,)?) => {$(
        impl fmt::Debug for pb::$message {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($message)).finish_non_exhaustive()
            }
        }
    )+};
}

nothing_of!(
    Authority,
    BackupChunk,
    BackupRequest,
    CheckLoginRequest,
    IssueRequest,
    JoinSwarmRequest,
    JoinTokens,
    PutFileRequest,
    RestoreSwarmRequest,
    RootCa,
    RotateRequest,
    RotateRootCaRequest,
    UnlockKey,
    UnlockSwarmRequest,
);
