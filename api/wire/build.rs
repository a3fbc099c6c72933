//! Compiles `proto/*.proto` with protox, so that a build needs no `protoc`.

use std::error::Error;
use std::fmt::Write;
use std::path::PathBuf;

use heck::ToSnakeCase;
use protox::prost_reflect::{DescriptorPool, MessageDescriptor};

/// Messages with a field that holds a secret: their `Debug` is written by hand in
/// `src/redact.rs`, so that no debug print shows one.
const NO_DERIVED_DEBUG: [&str; 28] = [
    "skep.v2.SecretSpec",
    "skep.v2.StoreReport",
    "skep.v2.ComponentSpec",
    "skep.v2.Content",
    "skep.v2.CertificateShard",
    "skep.v2.Assignment",
    "skep.v2.PullImageRequest",
    "skep.v2.PushImageRequest",
    "skep.v2.Authority",
    "skep.v2.RootCa",
    "skep.v2.IssueRequest",
    "skep.v2.JoinTokens",
    "skep.v2.NamedTokenText",
    "skep.v2.UnlockKey",
    "skep.v2.RotateRootCaRequest",
    "skep.v2.JoinSwarmRequest",
    "skep.v2.UnlockSwarmRequest",
    "skep.v2.SnapshotChunk",
    "skep.v2.CheckLoginRequest",
    "skep.v2.PutFileRequest",
    "skep.v2.BackupChunk",
    "skep.v2.BackupRequest",
    "skep.v2.RotateRequest",
    "skep.v2.RestoreSwarmRequest",
    "skep.v2.InvitationToken",
    "skep.v2.CommandInput",
    "skep.v2.CommandText",
    "skep.v2.WebhookSecret",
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
    std::fs::write(out.join("methods.rs"), methods(&pool)?)?;
    let builder = tonic_prost_build::configure().btree_map(".").skip_debug(NO_DERIVED_DEBUG);
    builder.compile_fds(descriptors)?;
    for package in ["skep.v1.rs", "skep.v2.rs"] {
        let generated = out.join(package);
        std::fs::write(&generated, box_unary_calls(&std::fs::read_to_string(&generated)?))?;
    }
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

/// The macro with which `src/serve.rs` finds the types of a method.
fn methods(pool: &DescriptorPool) -> Result<String, std::fmt::Error> {
    let mut text = String::from("#[macro_export] macro_rules! typed_method {\n");
    for service in pool.services() {
        for method in service.methods() {
            let (input, output) = (method.input(), method.output());
            let (mut input, output) = (format!("$crate::pb::{}", input.name()), output.name());
            if method.is_client_streaming() {
                input = format!("::tonic::Streaming<{input}>");
            }
            let stream = method.is_server_streaming().then(|| format!("{}Stream", method.name()));
            let (module, name) = (service.name().to_snake_case(), method.name().to_snake_case());
            let types = format!("{input}, $crate::pb::{output}, {}", stream.unwrap_or_default());
            writeln!(text, "({module}_server, {name}, $($handler:tt)+) => {{")?;
            writeln!(text, "$crate::method!({name}, $($handler)+, {types}); }};")?;
        }
    }
    Ok(text + "}\n")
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
    let methods = pool.services().flat_map(|service| Vec::from_iter(service.methods()));
    let paths = methods.map(|it| format!("/{}/{}", it.parent_service().full_name(), it.name()));
    Ok(format!("{text}];\nconst PATHS: &[&str] = &{:?};\n", Vec::from_iter(paths)))
}
