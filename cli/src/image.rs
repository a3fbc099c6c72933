//! `skep image`: the connected node's image store.

use std::io::{IsTerminal, Seek, Write};
use std::path::Path;

use futures_util::{Stream, StreamExt};
use skep_api::{Bytes, Reference, SecretBytes, Time};
use skep_images::{FilesSource, pack_files};
use skep_wire::pb;
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::ago::ago;
use crate::args::{self, ListArgs};
use crate::client::Client;
use crate::error::{CliError, CliResult, Errors};
use crate::out::{self, Column, List, row};
use crate::output_file::OutputFile;
use crate::{filter, inspect, pretty, registry_auth, system};

/// How much of a component goes into one message of the upload.
const CHUNK_BYTES: usize = 256 << 10;
/// The wasm magic number.
const WASM_MAGIC: [u8; 4] = *b"\0asm";

const COLUMNS: &[Column] = &[
    ("Repository", "REPOSITORY"),
    ("Tag", "TAG"),
    ("ID", "IMAGE ID"),
    ("Kind", "KIND"),
    ("CreatedSince", "CREATED"),
    ("Size", "SIZE"),
    ("Interpreter", "INTERPRETER"),
];

pub(crate) async fn run(client: &Client, verb: args::Image) -> CliResult<()> {
    match verb {
        args::Image::Load { tag, files, file } => load(client, tag.as_deref(), &file, files).await,
        args::Image::Save { output, images } => save(client, output.as_deref(), images).await,
        args::Image::Tag { source, target } => {
            client.node().tag_image(pb::TagImageRequest { source, target }).await?;
            Ok(())
        }
        args::Image::Prune { all, force } => prune(client, all, force).await,
        args::Image::Pull { quiet, image } => {
            let registry_auth = auth(&image)?;
            let request = pb::PullImageRequest { image: image.clone(), registry_auth };
            let stream = client.node().pull_image(request).await?.into_inner();
            let pulled = follow(stream, quiet).await?;
            let digest = pulled.map(|image| image.digest).unwrap_or_default();
            if quiet { out::line(&image) } else { out::line(&format!("Digest: {digest}\n{image}")) }
        }
        args::Image::Push { quiet, image } => {
            let registry_auth = auth(&image)?;
            let request = pb::PushImageRequest { image: image.clone(), registry_auth };
            let stream = client.node().push_image(request).await?.into_inner();
            let pushed = follow(stream, quiet).await?;
            let digest = pushed.map(|image| image.digest).unwrap_or_default();
            if quiet { out::line(&image) } else { out::line(&format!("{image}: digest: {digest}")) }
        }
        args::Image::Share { images } if images.is_empty() => {
            let request = pb::ListSharedImagesRequest {};
            let shared = client.hosting().list_shared_images(request).await?.into_inner();
            shared.names.iter().try_for_each(|name| out::line(name))
        }
        args::Image::Share { images } => share(client, &images, true).await,
        args::Image::Unshare(names) => share(client, &names.names, false).await,
        args::Image::Shell => {
            let digest = crate::shell::supply(client).await?;
            out::line(&format!("Loaded image: {}\n{digest}", skep_api::shell::IMAGE))
        }
        args::Image::Ls(list) => ls(client, &list).await,
        args::Image::Inspect(args) => {
            inspect::run(client, &args, "/images/", "/json", pretty::json).await
        }
        args::Image::Rm { force, names } => rm(client, force, &names.names).await,
    }
}

async fn share(client: &Client, names: &[String], shared: bool) -> CliResult<()> {
    out::for_each_name(names, async |name| {
        client.hosting().share_image(pb::ShareImageRequest { name, shared }).await
    })
    .await
}

pub(crate) fn auth(image: &str) -> CliResult<Option<Vec<u8>>> {
    Ok(registry_auth::for_image(image)?.map(|auth: SecretBytes| auth.expose().to_vec()))
}

async fn load(
    client: &Client,
    tag: Option<&str>,
    file: &Path,
    files: Vec<FilesSource>,
) -> CliResult<()> {
    let mut source: Source = if file.as_os_str() == "-" {
        Box::new(tokio::io::stdin())
    } else {
        let opened = tokio::fs::File::open(file).await;
        Box::new(opened.map_err(|error| CliError::io("open", file, &error))?)
    };
    // The first bytes tell a component from an archive.
    let mut magic = [0; WASM_MAGIC.len()];
    let mut read = 0;
    while read < magic.len() {
        match source.read(&mut magic[read..]).await? {
            0 => break,
            more => read += more,
        }
    }
    let is_component = magic[..read] == WASM_MAGIC;
    let source = Box::new(std::io::Cursor::new(magic[..read].to_vec()).chain(source));
    match tag {
        Some(tag) => {
            let digest = upload_with_files(client, tag, source, files).await?;
            out::line(&format!("Loaded image: {tag}\n{digest}"))
        }
        None if is_component => Err(CliError::new("loading a component requires an image name")
            .hint(format!("run `skep image load -t NAME {}`", file.display()))),
        None => load_archive(client, source).await,
    }
}

/// Puts a component into the node's store; returns its image's digest.
pub(crate) async fn upload(client: &Client, tag: &str, source: Source) -> CliResult<String> {
    upload_with_files(client, tag, source, Vec::new()).await
}

/// Like [`upload`], with local files that become part of the image.
pub(crate) async fn upload_with_files(
    client: &Client,
    tag: &str,
    mut source: Source,
    files: Vec<FilesSource>,
) -> CliResult<String> {
    let mut files_size = 0;
    if !files.is_empty() {
        // Packed completely first, so that an unreadable file cannot leave a partial image.
        let mut archive = tempfile::tempfile()?;
        pack_files(&files, &mut archive)
            .map_err(|error| CliError::new(skep_api::Error::from(error).message))?;
        files_size = archive.stream_position()?;
        archive.rewind()?;
        source = Box::new(tokio::fs::File::from_std(archive).chain(source));
    }
    let first = pb::LoadImageRequest { tag: tag.to_owned(), files_size, ..Default::default() };
    let chunks = chunks(source).map(|data| pb::LoadImageRequest { data, ..Default::default() });
    let stream = futures_util::stream::iter([first]).chain(chunks);
    let loaded = client.node().load_image(stream).await?.into_inner();
    Ok(loaded.image.unwrap_or_default().digest)
}

async fn load_archive(client: &Client, source: Source) -> CliResult<()> {
    let stream = chunks(source).map(|data| pb::Chunk { data });
    let loaded = client.node().load_images(stream).await?.into_inner();
    for image in loaded.images {
        let name = image.tags.first().unwrap_or(&image.digest);
        out::line(&format!("Loaded image: {name}"))?;
    }
    Ok(())
}

/// Where a file comes from.
pub(crate) type Source = Box<dyn AsyncRead + Send + Unpin>;

/// Splits a file into one chunk per message.
pub(crate) fn chunks(source: Source) -> impl Stream<Item = Vec<u8>> {
    futures_util::stream::unfold(source, |mut source| async move {
        let mut data = vec![0; CHUNK_BYTES];
        // A read error ends the upload; the daemon then refuses the partial file.
        let read = source.read(&mut data).await.unwrap_or(0);
        data.truncate(read);
        (read > 0).then_some((data, source))
    })
}

async fn save(client: &Client, output: Option<&Path>, names: Vec<String>) -> CliResult<()> {
    if output.is_none() && std::io::stdout().is_terminal() {
        return Err(CliError::new("cowardly refusing to save to a terminal")
            .hint("use the -o flag or redirect"));
    }
    let mut chunks = client.node().save_images(pb::SaveImagesRequest { names }).await?.into_inner();
    let Some(path) = output else {
        while let Some(chunk) = chunks.message().await? {
            out::raw(&chunk.data)?;
        }
        return Ok(crate::output_file::sync_stdout()?);
    };
    let mut file = OutputFile::create(path).map_err(|error| CliError::io("open", path, &error))?;
    let failed = |error| CliError::io("write", path, &error);
    while let Some(chunk) = chunks.message().await? {
        file.write_all(&chunk.data).map_err(failed)?;
    }
    file.finish().map_err(failed)
}

async fn prune(client: &Client, all: bool, force: bool) -> CliResult<()> {
    let which = if all { "all images" } else { "all untagged images" };
    let warning =
        format!("WARNING! This will remove {which} that no service runs or would roll back to.");
    if !force && !system::confirmed(&warning)? {
        return Ok(());
    }
    let request = pb::PruneImagesRequest { all };
    let pruned = client.node().prune_images(request).await?.into_inner();
    system::print_images(&pruned)?;
    out::line(&format!("Total reclaimed space: {}", Bytes(pruned.freed_bytes)))
}

async fn follow(
    mut stream: tonic::Streaming<pb::ImageProgress>,
    quiet: bool,
) -> CliResult<Option<pb::Image>> {
    let (mut image, mut last) = (None, String::new());
    while let Some(progress) = stream.message().await? {
        if progress.image.is_some() {
            image = progress.image;
        }
        if !quiet && !progress.status.is_empty() && progress.status != last {
            out::note(&progress.status);
            last = progress.status;
        }
    }
    Ok(image)
}

async fn ls(client: &Client, args: &ListArgs) -> CliResult<()> {
    let references = filter::pairs(&args.filters, &["reference"])?;
    let references = references.into_iter().map(|(_, value)| value.to_owned()).collect();
    let listed = client.node().list_images(pb::ListImagesRequest { references }).await?;
    let pb::ListImagesResponse { images, interpreters } = listed.into_inner();
    let mut rows = Vec::new();
    for image in images {
        let interpreter = interpreters.get(&image.component).map(String::as_str);
        let id = image.digest.trim_start_matches("sha256:").chars().take(12).collect::<String>();
        let names = if image.tags.is_empty() { vec![String::new()] } else { image.tags };
        for name in names {
            let (repository, tag) = split_tag(&name);
            rows.push(row([
                ("Repository", repository.into()),
                ("Tag", tag.into()),
                ("ID", id.clone().into()),
                ("Digest", image.digest.clone().into()),
                ("Kind", image.kind.clone().into()),
                ("CreatedSince", ago(Time::from_secs(image.created_secs)).into()),
                ("Size", Bytes(image.size).to_string().into()),
                ("Interpreter", interpreter.unwrap_or_default().into()),
            ]));
        }
    }
    let list = List { columns: COLUMNS, further: &[("Digest", "DIGEST")], quiet_key: "ID", rows };
    list.print(args.format.as_deref(), args.quiet)
}

/// `host:5000/web:1.0` as `host:5000/web` and `1.0`.
fn split_tag(name: &str) -> (&str, &str) {
    match Reference::split_tag(name) {
        ("", _) => ("<none>", "<none>"),
        (repository, tag) => (repository, tag.unwrap_or("latest")),
    }
}

async fn rm(client: &Client, force: bool, names: &[String]) -> CliResult<()> {
    let mut errors = Errors::default();
    for name in names {
        crate::losses::warn_of_dependents(client, pb::ResourceKind::Image, name).await;
        let request = pb::ImageByName { name: name.clone(), force };
        match client.node().remove_image(request).await {
            Ok(removed) => {
                let removed = removed.into_inner();
                for name in removed.untagged {
                    out::line(&format!("Untagged: {name}"))?;
                }
                for digest in removed.deleted {
                    out::line(&format!("Deleted: {digest}"))?;
                }
            }
            Err(status) => errors.push(status.into()),
        }
    }
    errors.into_result()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registrys_port_is_no_tag() {
        assert_eq!(split_tag("host:5000/web:1.0"), ("host:5000/web", "1.0"));
        assert_eq!(split_tag("host:5000/web"), ("host:5000/web", "latest"));
        assert_eq!(split_tag(""), ("<none>", "<none>"));
    }
}
