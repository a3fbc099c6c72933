//! Replicated stores: the state of their copies, and `skep store recover`.

use serde_json::{Value, json};
use skep_wire::pb;

use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::out;

/// The nodes that hold the replicated stores.
pub(super) struct Group(pb::StoreGroupInfo);

impl Group {
    pub(super) async fn get(client: &Client) -> CliResult<Self> {
        let group = client.stores().get_store_group(pb::GetStoreGroupRequest {}).await?;
        Ok(Self(group.into_inner()))
    }

    pub(super) fn holds(&self, store: &pb::StoreInfo) -> bool {
        self.0.stores.contains(&store.id)
    }

    /// The copies that are up to date and all copies, such as `2/3`; `1` for a store on one node.
    pub(super) fn count(&self, store: &pb::StoreInfo) -> String {
        let members = &self.0.members;
        let current = members.iter().filter(|it| matches!(&*it.state, "serving" | "current"));
        match self.holds(store) {
            true => format!("{}/{}", current.count(), members.len()),
            false => "1".to_owned(),
        }
    }

    pub(super) fn copies(&self, store: &pb::StoreInfo) -> Vec<Value> {
        let copy = |name: &str, id: &str, state: &str| json!({ "Node": name, "NodeID": id, "State": state });
        if !self.holds(store) {
            let state = if store.available { "serving" } else { "down" };
            return vec![copy(&store.node_name, &store.node, state)];
        }
        self.0.members.iter().map(|it| copy(&it.node_name, &it.node, &it.state)).collect()
    }
}

pub(super) async fn recover(client: &Client, from: Option<String>, force: bool) -> CliResult<()> {
    if !force {
        return Err(CliError::new("a recovery loses the writes that only the lost nodes had")
            .hint("start those nodes if you can; if not, make sure that they are off and add `--force`"));
    }
    let request = pb::RecoverStoresRequest { node: from.unwrap_or_default() };
    let response = client.stores().recover_stores(request).await?;
    let node = &response.get_ref().node_name;
    out::line(&format!("Recovered the replicated stores from node {node}"))?;
    out::warnings(&response.get_ref().warnings);
    out::note("other nodes get a copy as they become available; see `skep store ls`");
    Ok(())
}
