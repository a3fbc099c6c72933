//! `.Node.Labels` in templates: which labels a spec reads, and their values for a task.
//!
//! The scheduler assigns a task only to a node with the labels that it names, and freezes their values
//! in the task. `decide::relabel` replaces the task when they change. A tenant's task gets none.

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{
    Error, ErrorKind, FileSource, FileTemplates, FrozenLabels, LogDriver, LogGrant, Mode, Node,
    Note, Result, ServiceSpec, TEMPLATE_DRIVER_LABEL, Task, excerpt,
};
use skep_template::Template;

use crate::query::constraint::all_hold;
use crate::query::expand::{NODE_LABELS, node_label_keys};
use crate::state::{Object, View, name_some, warnings};

/// The node labels that one task reads, which are stored with it.
pub(crate) const LABEL_BYTES_MAX: usize = 4 << 10;

/// The keys of the labels that templates read. `None` stands for the whole map.
#[derive(Debug, Default)]
pub(crate) struct LabelReads {
    keys: BTreeSet<Option<String>>,
    /// The service is a tenant's. Its spec can have keys from before its stack had a tenant.
    is_denied: bool,
}

impl LabelReads {
    pub(crate) fn of_task(view: &View, task: &Task, spec: &ServiceSpec) -> Self {
        if !task.meta.stack.is_empty() || view.tenant_of_service(task.service).is_some() {
            return Self { is_denied: true, ..Self::of_spec(spec) };
        }
        Self::with_files(view, spec)
    }

    pub(crate) fn of_spec(spec: &ServiceSpec) -> Self {
        let tag = match spec.task.log_driver.as_ref().map(LogDriver::resolve) {
            Some(Ok(LogGrant::Journald { tag })) => tag,
            _ => String::new(),
        };
        let component = &spec.task.component;
        let values = component.env.iter().filter_map(|line| Some(line.split_once('=')?.1));
        let texts = values.chain([tag.as_str(), component.hostname.as_str()]);
        let keys = texts.flat_map(node_label_keys).map(|key| Some(key.to_owned())).collect();
        Self { keys, is_denied: false }
    }

    pub(crate) fn of_file(content: &[u8]) -> Self {
        let text = str::from_utf8(content).ok().filter(|text| text.contains(".Labels"));
        let parsed = text.and_then(|it| Template::parse_file(it, &FileTemplates::FUNCTIONS).ok());
        let keys = parsed.as_ref().map(file_keys).unwrap_or_default();
        Self { keys, is_denied: false }
    }

    fn with_files(view: &View, spec: &ServiceSpec) -> Self {
        let component = &spec.task.component;
        let secrets = component.secrets.iter().map(|it| FileSource::Secret(it.id));
        let files = secrets.chain(component.configs.iter().map(|it| FileSource::Config(it.id)));
        let mut reads = Self::of_spec(spec);
        for file in files.filter(|file| view.is_template(*file)) {
            let content = match file {
                FileSource::Secret(id) => view.secret(id).map(|it| it.spec.data.expose()),
                FileSource::Config(id) => view.config(id).map(|it| it.spec.data.as_slice()),
            };
            reads.keys.extend(Self::of_file(content.unwrap_or_default()).keys);
        }
        reads
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Why `node` cannot supply them.
    pub(crate) fn obstacle(&self, node: &Node) -> Option<String> {
        self.keys.first()?;
        let Some(frozen) = self.freeze(node) else {
            return Some("node labels not readable for tenants".to_owned());
        };
        let missing = self.keys.iter().flatten().filter(|key| !frozen.values.contains_key(*key));
        if let Some(keys) = name_some(missing.map(|key| format!("`{}`", excerpt(key)))) {
            return Some(format!("missing node label {keys}"));
        }
        let bytes: usize = frozen.values.iter().map(|(key, value)| key.len() + value.len()).sum();
        (bytes > LABEL_BYTES_MAX)
            .then(|| format!("templates read more than {LABEL_BYTES_MAX} bytes of node labels"))
    }

    /// Their current values on `node`; `None` if nothing is read.
    pub(crate) fn freeze(&self, node: &Node) -> Option<FrozenLabels> {
        self.keys.first().filter(|_| !self.is_denied)?;
        let mut frozen = FrozenLabels { is_whole: self.keys.contains(&None), ..Default::default() };
        for (key, value) in &node.spec.labels {
            if frozen.is_whole || self.keys.contains(&Some(key.clone())) {
                frozen.values.insert(key.clone(), value.clone());
            }
        }
        Some(frozen)
    }
}

/// After `with .Node` or `$node := .Node`, `.Labels` are the node's, unless they may be the service's.
fn file_keys(template: &Template) -> BTreeSet<Option<String>> {
    let is_bound = |field: &str| template.lookups(&[field]).contains(&None);
    let mut keys = template.lookups(&["Node", "Labels"]);
    if is_bound("Node") && !is_bound("Service") {
        keys.extend(template.lookups(&["Labels"]));
    }
    keys
}

/// The labels for the templates of `task`. Current values stand in for those that are not frozen: in a
/// standby task, or after the rotation of a config.
pub(crate) fn values(
    view: &View,
    task: &Task,
    spec: &ServiceSpec,
) -> Option<BTreeMap<String, String>> {
    let node = view.node(task.node?)?;
    let mut values = LabelReads::of_task(view, task, spec).freeze(node)?.values;
    let frozen = task.node_labels.clone().unwrap_or_default();
    values.retain(|_, _| !frozen.is_whole);
    values.extend(frozen.values);
    Some(values)
}

/// Whether a new task on the same node would get other values than `task`, and could start with them.
pub(crate) fn have_changed(view: &View, task: &Task) -> bool {
    let Some(frozen) = &task.node_labels else { return false };
    let Some(node) = task.node.and_then(|node| view.node(node)) else { return false };
    let labels = &node.spec.labels;
    let differs = (frozen.is_whole && frozen.values.len() != labels.len())
        || frozen.values.iter().any(|(key, value)| labels.get(key) != Some(value));
    differs
        && view
            .spec_of(task)
            .is_some_and(|spec| LabelReads::of_task(view, task, spec).obstacle(node).is_none())
}

/// Refuses a tenant's object with a template that reads node labels.
pub(crate) fn deny_to_tenant(object: &Object) -> Result<()> {
    let reads = match object {
        Object::Service(it) => LabelReads::of_spec(&it.spec),
        Object::Config(it) if it.spec.labels.contains_key(TEMPLATE_DRIVER_LABEL) => {
            LabelReads::of_file(&it.spec.data)
        }
        Object::Secret(it) if it.spec.labels.contains_key(TEMPLATE_DRIVER_LABEL) => {
            LabelReads::of_file(it.spec.data.expose())
        }
        _ => return Ok(()),
    };
    if reads.keys.is_empty() {
        return Ok(());
    }
    let message = format!("{}: a tenant's templates cannot read {NODE_LABELS}", object.name());
    Err(Error::new(ErrorKind::PermissionDenied, message).hint("use .Service.Labels instead"))
}

/// The warning for a global service whose tasks would wait for a label on some of its nodes.
pub fn node_label_warning(view: &View, spec: &ServiceSpec) -> Option<Note> {
    let is_global = matches!(spec.mode, Mode::Global | Mode::GlobalJob);
    let reads = is_global.then(|| LabelReads::of_spec(spec))?;
    let nodes = name_some(view.nodes().filter_map(|node| {
        let obstacle = reads.obstacle(node).filter(|_| all_hold(spec, node))?;
        Some(format!("{} ({obstacle})", node.description.hostname))
    }))?;
    Some(warnings::missing_node_labels(&spec.name, nodes))
}

#[cfg(test)]
mod tests {
    use super::LabelReads;

    #[test]
    fn a_file_reads_node_labels_through_with_and_variables() {
        for (text, expected) in [
            ("{{with .Node}}{{.Labels.site}}{{end}}{{.Service.Labels.tier}}", "site"),
            ("{{$node := .Node}}{{range $node.Labels}}{{.}}{{end}}", "*"),
            ("{{with .Node}}{{.ID}}{{end}}{{with .Service}}{{.Labels.tier}}{{end}}", ""),
        ] {
            let reads = LabelReads::of_file(text.as_bytes());
            let keys = Vec::from_iter(reads.keys.iter().map(|key| key.as_deref().unwrap_or("*")));
            assert_eq!(keys.join(" "), expected, "{text}");
        }
    }
}
