//! The warnings of a node's own commands. Its conditions are in `info`.

skep_api::warnings! {
    // Data that stays on a node that leaves.
    note sole_stores(stores) = "only this node holds the data of these stores: {stores}; the files stay here, and the \
        swarm adopts them if the node rejoins";
    note sole_volumes(names) = "only this node holds the data of these volumes: {names}";
    note replicated_copy() = "this node holds a copy of the replicated stores, which stop without a majority of their \
        nodes; check `skep store ls` on a manager before another node leaves";
}
