//! The calls that place stores on nodes.

use futures_util::StreamExt;
use skep_api::{Error, ErrorKind, Result, StoreHome, StoreRecord};
use skep_manager_core::{StoreCopy, StoreName};
use skep_wire::{Job, pb, to_status};
use tonic::Request;

use super::{StoreService, chunks, home, info, ready_node};
use crate::response::{Messages, RpcResult, answer};
use crate::store_jobs::RunningJob;

impl StoreService {
    pub(crate) async fn list_store_details(
        &self,
        request: Request<pb::ListStoresRequest>,
    ) -> RpcResult<pb::StoreDetailsList> {
        let this = self.called(request.extensions(), "ListStoreDetails").await?;
        answer(Ok(pb::StoreDetailsList { stores: this.list().await }))
    }

    pub(crate) async fn export_store_pages(
        &self,
        request: Request<pb::StoreByName>,
    ) -> RpcResult<Messages<pb::StoreChunk>> {
        let this = self.called(request.extensions(), "ExportStorePages").await?;
        let (_, record) = this.find(&request.get_ref().name).map_err(|e| to_status(&e))?;
        answer(this.send_pages(record, None).await.map(|job| chunks(job).boxed()))
    }

    pub(crate) async fn create_empty_store(
        &self,
        request: Request<pb::PlaceStoreRequest>,
    ) -> RpcResult<pb::StoreInfo> {
        let this = self.called(request.extensions(), "CreateEmptyStore").await?;
        answer(this.create_empty(request.into_inner()).await)
    }

    pub(crate) async fn move_store(
        &self,
        request: Request<pb::PlaceStoreRequest>,
    ) -> RpcResult<pb::StoreInfo> {
        let this = self.called(request.extensions(), "MoveStore").await?;
        answer(this.move_named(request.into_inner()).await)
    }

    pub(crate) async fn adopt_store(
        &self,
        request: Request<pb::AdoptStoreRequest>,
    ) -> RpcResult<pb::StoreInfo> {
        let this = self.called(request.extensions(), "AdoptStore").await?;
        answer(this.adopt(request.into_inner()).await)
    }
}

impl StoreService {
    /// Has the home node send a store's pages, and fence the store if it has a `successor`.
    pub(super) async fn send_pages(
        &self,
        record: StoreRecord,
        successor: Option<StoreRecord>,
    ) -> Result<RunningJob> {
        ready_node(&self.control.view(), record)?;
        self.start(record, Job::Send { store: record, successor }).await
    }

    async fn move_named(&self, request: pb::PlaceStoreRequest) -> Result<pb::StoreInfo> {
        let view = self.control.view();
        let name = StoreName::resolve(&view, &request.name)?;
        if name.find(&view)?.is_replicated() {
            let message =
                format!("store {name} is replicated, so it has no single node to move from");
            return Err(Error::new(ErrorKind::FailedPrecondition, message).hint(
                "choose the nodes of all copies with the node label `skep.stores=true`, or set \
                 `replicated: false` first",
            ));
        }
        self.relocate(&name, StoreHome::Node(view.find_node(&request.node)?.id)).await
    }

    async fn adopt(&self, request: pb::AdoptStoreRequest) -> Result<pb::StoreInfo> {
        let view = self.control.view();
        let name = StoreName::resolve(&view, &request.name)?;
        let copy = name.find_copy(&view, &request.copy)?;
        if name.node().is_some_and(|node| copy.home != node) {
            return Err(Error::invalid(format!("store {} stays on its node", request.name))
                .hint("import the copy's directory under the name of its node instead"));
        }
        let replaced = name.record(&view);
        if let Some(old) = replaced.filter(|_| !request.force)
            && home(&view, old).1
            && self.may_have_data(old).await
        {
            let message = format!("store {name} has data on node {}", home(&view, old).0);
            return Err(Error::new(ErrorKind::FailedPrecondition, message)
                .hint("add `--force` to use the copy instead; the current data stays as a copy"));
        }
        let write = self.control.0.write(|view, _| {
            if name.record(view) != replaced {
                let message = format!("store {name} has changed meanwhile");
                return Err(Error::new(ErrorKind::FailedPrecondition, message).hint("try again"));
            }
            let copy = name.find_copy(view, &request.copy)?;
            Ok((name.admit_adopt(view, &copy)?, copy.location()))
        });
        let record = write.await?;
        Ok(info(&self.control.view(), &name, record))
    }

    async fn may_have_data(&self, record: StoreRecord) -> bool {
        let id = record.id.to_string();
        let is_whole = |files: &pb::StoreFiles| files.id == id && !files.incomplete;
        self.probe(record.home).await.is_none_or(|all| all.iter().any(is_whole))
    }

    /// Deletes the unclaimed copy `ID` or `ID@NODE`.
    pub(super) async fn remove_copy(&self, text: &str) -> Result<pb::StoreInfo> {
        let (id, node) = text.split_once('@').unzip();
        let id = id.unwrap_or(text);
        let write = self.control.0.write(|view, _| {
            let node = node.map(|node| view.find_node(node).map(|node| node.id)).transpose()?;
            let is_meant = |copy: &&StoreCopy| {
                copy.id.to_string() == id && node.is_none_or(|node| copy.home == node)
            };
            let found = Vec::from_iter(self.visible_copies(view).into_iter().filter(is_meant));
            match found[..] {
                [copy] => Ok((vec![copy.discard(view)], copy.location())),
                [] => Err(Error::not_found(format!("no such unclaimed copy: {text}"))
                    .hint("remove a store by its name; see `skep store ls`")),
                _ => Err(Error::invalid(format!("several nodes hold a copy with the ID {id}"))
                    .hint(format!("name one: `skep store rm {id}@NODE`"))),
            }
        });
        let copy = write.await?;
        let is_used = StoreName::all(&self.control.view()).any(|(_, record)| record == copy);
        if is_used {
            let message = format!("the copy {id} was adopted meanwhile, and was not deleted");
            return Err(Error::new(ErrorKind::FailedPrecondition, message));
        }
        let warnings = Vec::from_iter(self.delete(copy).await);
        Ok(pb::StoreInfo { name: text.to_owned(), warnings, ..Default::default() })
    }
}
