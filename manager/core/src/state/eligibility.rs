//! A cache of the nodes that suit a task regardless of their load. Any change of a node clears it.
//!
//! A *field* is the set of suitable nodes for one [`FieldKey`]. It derives from the nodes alone,
//! but the keys come from specs, so it is computed on first use. Copies of the store share the
//! cache, so that each task does not test ten thousand nodes against the same constraints.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use skep_api::{Bytes, Id, NanoCpus, Node};

/// The most cached fields. A swarm has few distinct sets of constraints, and each field lists every
/// node.
const FIELDS_MAX: usize = 64;

/// The inputs of a field, other than the nodes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FieldKey {
    pub(crate) constraints: Vec<String>,
    /// The capabilities that the tasks need.
    pub(crate) needs: Vec<String>,
    /// The nodes and constraints of the policy, for a tenant's tasks.
    pub(crate) tenant: Option<[Vec<String>; 2]>,
    /// The labels whose values make the branches.
    pub(crate) labels: Vec<String>,
}

/// The suitable nodes as a tree of placement preferences. A node is its position in ID order.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Field {
    /// The branch of each node; `None` if the node is unsuitable.
    pub(crate) homes: Vec<Option<u32>>,
    /// The root comes first, and every branch after its parent.
    pub(crate) branches: Vec<FieldBranch>,
}

/// A branch: nodes whose labels have the same values.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct FieldBranch {
    pub(crate) parent: u32,
    /// Its place among its siblings.
    pub(crate) order: u32,
    /// Its nodes, if it has no branches.
    pub(crate) nodes: Vec<u32>,
}

/// A node's capacity, copied out of the node so that a scan of all nodes reads contiguous memory.
#[derive(Debug, Clone)]
pub(crate) struct NodeSummary {
    pub(crate) id: Id<Node>,
    pub(crate) cpus: NanoCpus,
    pub(crate) memory: Bytes,
    pub(crate) tasks_max: Option<u64>,
    pub(crate) lowest_port: u16,
    /// The node has no compiler, and no manager compiles for its engine.
    pub(crate) lacks_compiler: bool,
    /// The node has a condition, such as a full disk.
    pub(crate) has_condition: bool,
    pub(crate) node: Arc<Node>,
}

/// The cache for the current nodes.
#[derive(Clone, Default)]
pub(crate) struct Fields(Arc<Known>);

#[derive(Default)]
struct Known {
    summaries: OnceLock<Vec<NodeSummary>>,
    fields: Mutex<BTreeMap<FieldKey, Arc<Field>>>,
}

impl Fields {
    /// All nodes, by id.
    pub(crate) fn summaries<'a>(
        &self,
        nodes: impl Iterator<Item = &'a Arc<Node>>,
    ) -> &[NodeSummary] {
        self.0.summaries.get_or_init(|| {
            let nodes = Vec::from_iter(nodes);
            let managers = Vec::from_iter(nodes.iter().filter(|node| node.seat.is_some()));
            let summary = |node: &&Arc<Node>| NodeSummary {
                id: node.id,
                cpus: node.description.cpus,
                memory: node.description.memory,
                tasks_max: node.description.tasks_max,
                lowest_port: node.description.lowest_port,
                lacks_compiler: node.description.engine.has_compiler() == Some(false)
                    && !managers.iter().any(|it| {
                        it.description.engine.compiles_for(&node.description.engine)
                            || it.description.engine.keeps_compiler_for(&node.description.engine)
                    }),
                has_condition: !node.conditions().is_empty(),
                node: Arc::clone(node),
            };
            nodes.iter().map(summary).collect()
        })
    }

    /// The field for `key`, computed by `make` unless it is cached.
    pub(crate) fn get(&self, key: FieldKey, make: impl FnOnce(&FieldKey) -> Field) -> Arc<Field> {
        let mut fields = self.0.fields.lock();
        if let Some(known) = fields.get(&key) {
            return Arc::clone(known);
        }
        if fields.len() >= FIELDS_MAX {
            fields.clear();
        }
        let field = Arc::new(make(&key));
        fields.insert(key, Arc::clone(&field));
        field
    }
}

impl PartialEq for Fields {
    /// The content of a cache is not part of the state.
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl fmt::Debug for Fields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Fields")
    }
}
