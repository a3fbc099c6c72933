//! Compilation for nodes without a compiler or the memory for it, by any manager that has one for their engine.

use futures_util::{StreamExt, stream};
use prost::Message;
use skep_api::{Caller, Digest, Error, ErrorKind, Id, Node, NodeRole, Result, SecretBytes};
use skep_manager_core::View;
use skep_wire::pb::transfers_client::TransfersClient;
use skep_wire::{from_status, pb};

use super::{Blobs, digest, fetch_unnamed, pieces};
use crate::control::CompiledImage;
use crate::response::Messages;

/// Compiled code and its proof.
pub(super) enum Code {
    Local(CompiledImage),
    /// From another manager: first the proof, then the code.
    Relayed(Messages<pb::BlobPiece>),
}

impl Code {
    pub(super) fn into_stream(self) -> Messages<pb::BlobPiece> {
        match self {
            Self::Local(CompiledImage { proof, file }) => {
                let proof = Ok(pb::BlobPiece { data: proof.encode_to_vec() });
                stream::iter([proof]).chain(pieces(tokio::fs::File::from_std(file))).boxed()
            }
            Self::Relayed(pieces) => pieces,
        }
    }
}

impl Blobs {
    /// The code of an image that the caller's tasks run, with proof of its origin.
    pub(super) async fn code(
        &self,
        caller: Option<Caller>,
        request: &pb::GetBlobRequest,
    ) -> Result<Code> {
        let image = digest(&request.image)?;
        let view = self.group.reader().view();
        let node = requester(caller, &request.node_id)?;
        // An image with one component needs no name for it.
        let part = (!request.blob.is_empty()).then(|| digest(&request.blob)).transpose()?;
        let is_earlier = view.node(node).is_some_and(Node::has_earlier_protocol);
        let (name, auth, is_assigned) =
            match (Box::pin(self.assigned(&view, node, image)).await, part) {
                (Ok((name, auth)), _) => (name, auth, true),
                (Err(error), Some(part)) if is_earlier && error.kind == ErrorKind::NotFound => {
                    Box::pin(self.cached(&view, image, part)).await?;
                    (image.to_string(), None, false)
                }
                (Err(error), _) => return Err(error),
            };
        let code = match self.images.compile_part(&name, part, auth, &request.engine).await {
            Ok(compiled) => Ok(Code::Local(compiled)),
            Err(error) if concerns_this_manager(&error) && request.node_id.is_empty() => {
                self.ask_others(&view, node, request, error).await.map(Code::Relayed)
            }
            Err(error) => Err(error),
        };
        // Only `NotFound` makes the node skip a cached image that it does not run.
        code.map_err(|error| match is_assigned {
            true => error,
            false => Error { kind: ErrorKind::NotFound, ..error },
        })
    }

    /// Fetches the shell or an image of the node's tasks. Returns its name and its registry login.
    async fn assigned<'a>(
        &self,
        view: &'a View,
        node: Id<Node>,
        image: Digest,
    ) -> Result<(String, Option<&'a SecretBytes>)> {
        let shell = view.shell_with(image).map(|shell| (format!("{}@{image}", shell.name), None));
        let used =
            view.component_on(node, image).map(|it| (it.image.clone(), it.registry_auth.as_ref()));
        // Requests must not reveal which images exist.
        let (name, login) = shell.or(used).ok_or_else(|| Error::no_such_image(image))?;
        self.repair_all(image).await;
        self.pull_for(node, image).await?;
        let auth = self.store.bound_login(&name, login);
        Ok((name, auth))
    }

    /// Fetches an image that a node of an earlier protocol has in its cache.
    ///
    /// Such a node cannot learn that its tasks have ended, and upgrades only with their code. It
    /// must name `part`, which it knows from the manifest of an image that it has had.
    async fn cached(&self, view: &View, image: Digest, part: Digest) -> Result<()> {
        self.repair_all(image).await;
        if !self.store.holds(&image)
            && !Box::pin(fetch_unnamed(&self.group, &self.store, image)).await
            && let Some((service, component)) = view.any_use_of(image)
            && let Err(error) =
                Box::pin(self.pull_as(view, view.tenant_of_service(service.id), component)).await
        {
            tracing::warn!(%image, %error, "cannot pull an image for a node's upgrade");
        }
        match self.store.components(&image).contains(&part) {
            true => Ok(()),
            false => Err(Error::no_such_image(image)),
        }
    }

    async fn repair_all(&self, image: Digest) {
        for blob in self.store.all_blobs_of(&image) {
            // If this fails, the image may still be at its registry.
            self.repair(image, blob).await;
        }
    }

    /// Requests the code from a manager with another version, another target or more memory.
    async fn ask_others(
        &self,
        view: &View,
        node: Id<Node>,
        request: &pb::GetBlobRequest,
        own: Error,
    ) -> Result<Messages<pb::BlobPiece>> {
        let mut refusals = vec![own.to_string()];
        let members = view.nodes().filter_map(|node| node.seat.as_ref());
        for seat in members.filter(|seat| seat.addr != self.group.member.addr()) {
            let request = pb::GetBlobRequest { node_id: node.to_string(), ..request.clone() };
            match TransfersClient::new(self.group.member.links.to(&seat.addr))
                .get_blob(request)
                .await
            {
                Ok(pieces) => return Ok(pieces.into_inner().boxed()),
                Err(status) => refusals.push(format!("{}: {}", seat.addr, from_status(&status))),
            }
        }
        if own.kind != ErrorKind::Unavailable {
            return Err(Error { message: refusals.join("; "), ..own });
        }
        let message = format!("no manager compiles for this node: {}", refusals.join("; "));
        Err(Error::new(ErrorKind::Unavailable, message)
            .hint("run this node's version of Skep on at least one manager"))
    }
}

/// Whether another manager may succeed: this one lacks the engine, or the memory.
fn concerns_this_manager(error: &Error) -> bool {
    matches!(error.kind, ErrorKind::Unavailable | ErrorKind::FailedPrecondition)
}

/// The requesting node, direct or via a manager.
fn requester(caller: Option<Caller>, on_behalf_of: &str) -> Result<Id<Node>> {
    match caller {
        Some(Caller::Node(peer)) if on_behalf_of.is_empty() => Ok(peer.node),
        Some(Caller::Node(peer)) if peer.role == NodeRole::Manager => on_behalf_of
            .parse()
            .map_err(|_| Error::invalid(format!("`{on_behalf_of}` is not a node ID"))),
        _ => Err(Error::new(
            ErrorKind::PermissionDenied,
            "only nodes of the swarm may call this method",
        )),
    }
}
