//! Compiles `proto/*.proto` with protox, so that a build needs no `protoc`.

use std::error::Error;
use std::fmt::Write;
use std::path::PathBuf;

use protox::prost_reflect::{DescriptorPool, MessageDescriptor};

/// Messages with a field that holds a secret: their `Debug` is written by hand in
/// `src/redact.rs`, so that no debug print shows one.
const NO_DERIVED_DEBUG: [&str; 28] = [
    "skep.v1.SecretSpec",
    "skep.v1.StoreReport",
    "skep.v1.ComponentSpec",
    "skep.v1.Content",
    "skep.v1.CertificateShard",
    "skep.v1.Assignment",
    "skep.v1.PullImageRequest",
    "skep.v1.PushImageRequest",
    "skep.v1.Authority",
    "skep.v1.RootCa",
    "skep.v1.IssueRequest",
    "skep.v1.JoinTokens",
    "skep.v1.NamedTokenText",
    "skep.v1.UnlockKey",
    "skep.v1.RotateRootCaRequest",
    "skep.v1.JoinSwarmRequest",
    "skep.v1.UnlockSwarmRequest",
    "skep.v1.SnapshotChunk",
    "skep.v1.CheckLoginRequest",
    "skep.v1.PutFileRequest",
    "skep.v1.BackupChunk",
    "skep.v1.BackupRequest",
    "skep.v1.RotateRequest",
    "skep.v1.RestoreSwarmRequest",
    "skep.v1.InvitationToken",
    "skep.v1.CommandInput",
    "skep.v1.CommandText",
    "skep.v1.WebhookSecret",
];

#[expect(clippy::disallowed_methods, reason = "a build script writes generated code")]
fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=proto");
    let mut files = Vec::<PathBuf>::new();
    for entry in std::fs::read_dir("proto")? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "proto") {
            files.push(path);
        }
    }
    files.sort();
    let descriptors = protox::compile(&files, ["proto"])?;
    let pool = DescriptorPool::from_file_descriptor_set(descriptors.clone())?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("schema.rs"), schema(&pool)?)?;
    let builder = tonic_prost_build::configure().btree_map(".").skip_debug(NO_DERIVED_DEBUG);
    builder.compile_fds(descriptors)?;
    let generated = out.join("skep.v1.rs");
    let code = box_unary_calls(&std::fs::read_to_string(&generated)?);
    std::fs::write(&generated, code)?;
    Ok(())
}

/// Makes the unary calls in tonic's generated `code` use `src/unary.rs`.
fn box_unary_calls(code: &str) -> String {
    const CODEC: &str = "let codec = tonic_prost::ProstCodec::default();";
    const CALL: &str = "self.inner.unary(req, path, codec).await";
    const BOXED_CALL: &str =
        "self.inner.unary(req.map(crate::unary::Outgoing::new), path, codec).await.map(downcast)";
    // Each method creates one codec, and then uses it.
    let mut parts = code.split(CODEC);
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        text += if part.contains(CALL) {
            "let (codec, downcast) = crate::unary::client();"
        } else if part.contains("grpc.unary(method, req)") {
            "let (codec, method) = crate::unary::server(method);"
        } else {
            CODEC
        };
        text += &part.replace(CALL, BOXED_CALL);
    }
    text
}

/// The tables of `src/request_limits.rs`.
fn schema(pool: &DescriptorPool) -> Result<String, std::fmt::Error> {
    let index = |message: &MessageDescriptor| pool.all_messages().position(|m| m == *message);
    let mut text = String::from("pub(crate) const MESSAGES: &[&[(u32, usize)]] = &[\n");
    for message in pool.all_messages() {
        let nested: Vec<_> = message
            .fields()
            .filter_map(|field| Some((field.number(), index(field.kind().as_message()?)?)))
            .collect();
        writeln!(text, "&{nested:?},")?;
    }
    text.push_str("];\nconst METHODS: &[(&str, usize)] = &[\n");
    for service in pool.services() {
        for method in service.methods().filter(|method| !method.is_client_streaming()) {
            let path = format!("/{}/{}", service.full_name(), method.name());
            writeln!(text, "{:?},", (path, index(&method.input()).ok_or(std::fmt::Error)?))?;
        }
    }
    Ok(text + "];\n")
}
