//! Serves other nodes' calls. For every request, the home node trusts only the caller's certificate
//! and its own table.

use std::io;

use skep_api::{Id, Node, StoreRecord, StoreTable};
use skep_storage::StoreError;
use tokio::io::AsyncWriteExt;

use super::{Home, TABLE_WAIT};
use crate::call::Response;
use crate::host::Stream;
use crate::store::remote::{read_request, run_for_caller, to_wire, write, write_response};
use crate::store::sql::Session;

impl Home {
    /// Serves the requests of `node` until it closes the stream.
    pub(crate) async fn serve(&self, node: Id<Node>, id: Id<StoreRecord>, mut stream: impl Stream) {
        let is_granted = |table: &StoreTable| {
            table.hosted.get(&id).is_some_and(|hosted| hosted.clients.contains(&node))
        };
        // While the store moves, each request is answered, so the caller knows that it did not run.
        let is_answered = |table: &StoreTable| is_granted(table) || table.withheld.contains(&id);
        let mut table = self.table.subscribe();
        let refusal = match tokio::time::timeout(TABLE_WAIT, table.wait_for(is_answered)).await {
            Ok(Ok(table)) if is_granted(&table) => None,
            Ok(Ok(_)) => Some(StoreError::Moving),
            _ => Some(StoreError::AccessDenied),
        };
        if let Some(refusal) = refusal {
            // The caller may be gone.
            let _ = write(&mut stream, to_wire(Err(refusal))).await;
            let _ = stream.shutdown().await;
            return;
        }
        tokio::select! {
            biased;
            _revoked = table.wait_for(|table| !is_answered(table)) => {}
            _closed = self.respond(id, &mut stream) => {}
        }
    }

    async fn respond(&self, id: Id<StoreRecord>, stream: &mut impl Stream) -> io::Result<()> {
        let mut session = Session::default();
        loop {
            self.respond_once(id, &mut session, stream).await?;
        }
    }

    pub(crate) async fn respond_once(
        &self,
        id: Id<StoreRecord>,
        session: &mut Session,
        stream: &mut impl Stream,
    ) -> io::Result<()> {
        let (request, accepts_extensions) = read_request(stream, session).await?;
        let call = async { self.call_unless_moving(id, session, request?).await };
        let outcome = Box::pin(run_for_caller(call, stream, accepts_extensions)).await?;
        let in_transaction = session.in_transaction();
        let response = Response { in_transaction, ..to_wire(outcome) };
        write_response(stream, response, session.state).await
    }
}
