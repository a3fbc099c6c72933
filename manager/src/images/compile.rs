//! Compilation for nodes without a compiler or the memory for it, by any manager that has one for their engine.

use futures_util::{StreamExt, stream};
use prost::Message;
use skep_api::{Caller, Error, ErrorKind, Id, Node, NodeRole, Result};
use skep_manager_core::View;
use skep_wire::pb::transfers_client::TransfersClient;
use skep_wire::{from_status, pb};

use super::{Blobs, digest, pieces};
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
        let shell = view.shell_with(image).map(|shell| (format!("{}@{image}", shell.name), None));
        let used =
            view.component_on(node, image).map(|it| (it.image.clone(), it.registry_auth.as_ref()));
        // Requests must not reveal which images exist.
        let (name, login) = shell.or(used).ok_or_else(|| Error::no_such_image(image))?;
        let auth = self.store.bound_login(&name, login);
        for blob in self.store.all_blobs_of(&image) {
            // If this fails, the image may still be at its registry.
            self.repair(image, blob).await;
        }
        self.pull_for(node, image).await?;
        // An image with one component needs no name for it.
        let part = (!request.blob.is_empty()).then(|| digest(&request.blob)).transpose()?;
        let made = self.images.compile_part(&name, part, auth, &request.engine).await;
        match made {
            Ok(compiled) => Ok(Code::Local(compiled)),
            Err(error) if concerns_this_manager(&error) && request.node_id.is_empty() => {
                self.ask_others(&view, node, request, error).await.map(Code::Relayed)
            }
            Err(error) => Err(error),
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
