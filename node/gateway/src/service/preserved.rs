//! Fields of a service that have no effect on a component but are read back, so that tools which
//! compare a spec with what they wrote find nothing to change.
//!
//! They are stored as JSON in one hidden service label, so changing them replaces no task. They are
//! typed on the way in and out: one value of the wrong type would break `docker service ls`.

use serde_json::{Value, json};
use skep_api::{DOCKER_FIELDS_LABEL, EXTRA_HOSTS_LABEL, ServiceSpec};

use super::hosts;
use crate::json::{Map, is_zero};
use crate::warnings;

/// Structs in the shape of Docker's JSON that omit every empty field.
macro_rules! sparse {
    ($($name:ident { $($(#[$meta:meta])* $field:ident: $type:ty,)* })*) => { $(
        #[derive(Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
        #[serde(rename_all = "PascalCase", default)]
        pub(super) struct $name {
            $($(#[$meta])* #[serde(skip_serializing_if = "is_zero")] $field: $type,)*
        }
    )* };
}

sparse! {
    Preserved { task_template: Task, }
    Task {
        container_spec: Container,
        resources: Resources,
        restart_policy: Option<Restart>,
        placement: Placement,
        networks: Vec<Attachment>,
    }
    Container {
        init: bool,
        privileges: Privileges,
        stop_signal: String,
        #[serde(rename = "TTY")]
        tty: bool,
        open_stdin: bool,
        mounts: Vec<Mount>,
        hosts: Vec<String>,
        sysctls: Map,
        capability_add: Vec<String>,
        capability_drop: Vec<String>,
        ulimits: Vec<Ulimit>,
        oom_score_adj: i64,
    }
    Privileges {
        #[serde(rename = "SELinuxContext")]
        selinux: Selinux,
        seccomp: Confinement,
        app_armor: Confinement,
        no_new_privileges: bool,
    }
    Selinux { disable: bool, user: String, role: String, r#type: String, level: String, }
    Confinement { mode: String, }
    Ulimit { name: String, soft: Option<i64>, hard: Option<i64>, }
    Mount {
        target: String,
        consistency: String,
        bind_options: BindOptions,
        volume_options: VolumeOptions,
        tmpfs_options: TmpfsOptions,
    }
    BindOptions {
        propagation: String,
        non_recursive: bool,
        create_mountpoint: bool,
        read_only_non_recursive: bool,
        read_only_force_recursive: bool,
    }
    VolumeOptions { no_copy: bool, driver_config: Driver, }
    Driver { name: String, }
    TmpfsOptions { mode: u32, options: Vec<Vec<String>>, }
    Resources { swap_bytes: Option<i64>, memory_swappiness: Option<i64>, }
    Restart { condition: String, delay: Option<i64>, max_attempts: Option<u64>, window: Option<i64>, }
    Placement { platforms: Vec<Platform>, }
    Platform {
        architecture: String,
        #[serde(rename = "OS")]
        os: String,
    }
    Attachment { driver_opts: Map, }
}

impl Preserved {
    /// Warnings for the fields that ask for something which does not hold for every component.
    pub(super) fn warnings(&self) -> Vec<String> {
        const KERNEL: &str = "components have no kernel settings; use memory and CPU limits";
        const SANDBOX: &str = "components are confined by their sandbox";
        let Task { container_spec: spec, resources, .. } = &self.task_template;
        let any_mount = |is_set: fn(&Mount) -> bool| spec.mounts.iter().any(is_set);
        let fields = [
            (spec.tty, "TTY", "components have no terminal"),
            (spec.open_stdin, "OpenStdin", "set the label skep.open_stdin=true"),
            (!spec.stop_signal.is_empty(), "StopSignal", "components get no signals"),
            (!spec.sysctls.is_empty(), "Sysctls", KERNEL),
            (!spec.ulimits.is_empty(), "Ulimits", KERNEL),
            (spec.oom_score_adj != 0, "OomScoreAdj", KERNEL),
            (resources.swap_bytes.is_some(), "SwapBytes", KERNEL),
            (resources.memory_swappiness.is_some(), "MemorySwappiness", KERNEL),
            (!is_zero(&spec.privileges.selinux), "SELinuxContext", SANDBOX),
            (!is_zero(&spec.privileges.seccomp), "Seccomp", SANDBOX),
            (!is_zero(&spec.privileges.app_armor), "AppArmor", SANDBOX),
            (
                any_mount(|m| !is_zero(&m.bind_options)),
                "BindOptions",
                "nodes do not create kernel mounts",
            ),
            (
                any_mount(|m| m.tmpfs_options.mode != 0),
                "TmpfsOptions.Mode",
                "WASI has no file modes",
            ),
            (
                any_mount(|m| !m.tmpfs_options.options.is_empty()),
                "TmpfsOptions.Options",
                "nodes do not create kernel mounts",
            ),
        ];
        let set = fields.iter().filter(|(is_set, ..)| *is_set);
        set.map(|(_, field, reason)| warnings::unused_field(field, reason).into()).collect()
    }

    /// Stores in `spec` whatever could not be read back from it otherwise.
    pub(super) fn store(mut self, spec: &mut ServiceSpec) {
        let task = &mut self.task_template;
        let container = &mut task.container_spec;
        container.mounts.retain(|m| *m != Mount { target: m.target.clone(), ..Mount::default() });
        if container.hosts == hosts::lines(&spec.labels) {
            container.hosts.clear();
        }
        if task.networks.iter().all(is_zero) {
            task.networks.clear();
        }
        // A spec cannot tell a default policy that was stated from one that was left out.
        if !is_zero(&spec.task.restart) {
            let window = task.restart_policy.take().and_then(|it| it.window).filter(|it| *it == 0);
            task.restart_policy = window.map(|_| Restart { window, ..Restart::default() });
        }
        spec.labels.remove(DOCKER_FIELDS_LABEL);
        if !is_zero(&self) {
            spec.labels.insert(DOCKER_FIELDS_LABEL.to_owned(), json!(self).to_string());
        }
    }
}

/// Moves the fields that `labels` hold into `template`, a service's `TaskTemplate`. Skep's own
/// client may have changed the spec since they were stored; the spec wins.
pub(super) fn restore(labels: &mut Map, template: &mut Value) {
    let stored = labels.remove(DOCKER_FIELDS_LABEL).unwrap_or_default();
    let mut task = serde_json::from_str::<Preserved>(&stored).unwrap_or_default().task_template;
    if let Some(policy) = &mut task.restart_policy {
        // Docker reads these back even from `{}`, and Terraform's provider relies on it.
        if policy.condition.is_empty() {
            policy.condition = "any".to_owned();
        }
        policy.condition.make_ascii_lowercase();
        policy.max_attempts.get_or_insert(0);
    }
    let container = &mut task.container_spec;
    if hosts::label(&container.hosts).ok().as_ref() != labels.get(EXTRA_HOSTS_LABEL) {
        container.hosts = hosts::lines(labels);
    }
    labels.remove(EXTRA_HOSTS_LABEL);
    let mounts: Value = container.mounts.drain(..).map(|m| (m.target.clone(), json!(m))).collect();
    for mount in items(template, "/ContainerSpec/Mounts") {
        let stored = &mounts[mount["Target"].as_str().unwrap_or_default()];
        fill(mount, stored);
    }
    for (network, stored) in items(template, "/Networks").zip(task.networks.drain(..)) {
        fill(network, &json!(stored));
    }
    fill(template, &json!(task));
}

pub(super) fn items<'a>(tree: &'a mut Value, pointer: &str) -> impl Iterator<Item = &'a mut Value> {
    tree.pointer_mut(pointer).and_then(Value::as_array_mut).into_iter().flatten()
}

/// Adds the fields of `stored` that `shown` lacks.
pub(super) fn fill(shown: &mut Value, stored: &Value) {
    let (Value::Object(shown), Value::Object(stored)) = (shown, stored) else { return };
    for (key, value) in stored {
        shown.entry(key).and_modify(|own| fill(own, value)).or_insert_with(|| value.clone());
    }
}
