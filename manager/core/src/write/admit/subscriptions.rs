//! Names the MQTT subscriptions that a write ends.
//!
//! A session belongs to one broker, topic filter and kind of delivery, so a new version with another
//! of these starts new sessions. The old ones are left as they are: the new version may have no
//! handler for their messages, and a rollback resumes them.

use std::collections::BTreeMap;

use skep_api::{App, AppVariable, EventSource, FileTarget, Note, ServiceSpec, excerpt};

use crate::query::live::retention::applied;
use crate::state::{Change, Object, ServiceTriggers, View, warnings};

/// How much of a topic or an address is compared. An image chooses their size.
const COMPARED_BYTES_MAX: usize = 4096;
const COMPARED_VARIABLES_MAX: usize = 16;

/// The old and the new spec of each service with an MQTT trigger whose sessions `changes` may affect.
pub fn subscriber_updates<'a>(view: &'a View, changes: &'a [Change]) -> Vec<[&'a ServiceSpec; 2]> {
    let update = |change: &'a Change| {
        let Change::Update(Object::Service(next)) = change else { return None };
        let (old, new) = (&*view.service(next.id)?.spec, &*next.spec);
        let triggers = view.get::<ServiceTriggers>(&next.id.to_string())?;
        let differs = old.task.component != new.task.component || divides(old) != divides(new);
        (triggers.images.get(&old.task.component.image)?.mqtt && differs).then_some([old, new])
    };
    changes.iter().filter_map(update).collect()
}

/// A warning for each service that leaves a queue behind. `apps` has the images of
/// [`subscriber_updates`] that could be opened, with an empty app for one that is not a Spin app.
pub fn subscription_warnings(
    view: &View,
    changes: &[Change],
    apps: &BTreeMap<String, App>,
) -> Vec<Note> {
    let updates = subscriber_updates(view, changes);
    if updates.is_empty() {
        return Vec::new();
    }
    let after = applied(view, changes);
    let of = |view: &View, spec: &ServiceSpec| {
        apps.get(&spec.task.component.image).map(|app| sessions(view, spec, app))
    };
    let warning = |[old, new]: [&ServiceSpec; 2]| {
        let effect = match of(view, old).zip(of(&after, new)) {
            Some((mut ended, kept)) => {
                ended.retain(|session, _| !kept.contains_key(session));
                let topics = ended.into_values().reduce(|all, next| all + ", " + &next)?;
                format!("ends the MQTT sessions for `{}`", excerpt(&topics).escape_debug())
            }
            None => "may end MQTT sessions (an image could not be inspected)".to_owned(),
        };
        Some(warnings::ended_sessions(&old.name, effect))
    };
    updates.into_iter().filter_map(warning).collect()
}

/// The topics with a queue, as written, by what identifies their sessions.
fn sessions(view: &View, spec: &ServiceSpec, app: &App) -> BTreeMap<([Vec<u8>; 2], bool), String> {
    let address = expand(view, spec, app, &app.mqtt_broker.address);
    let mut all = BTreeMap::new();
    for event in &app.events {
        if let EventSource::Mqtt { topic, qos: 1.. } = &event.source {
            let filter = expand(view, spec, app, topic);
            let is_divided = divides(spec) && !filter.starts_with(b"$share/");
            all.insert(([address.clone(), filter], is_divided), topic.clone());
        }
    }
    all
}

fn divides(spec: &ServiceSpec) -> bool {
    !spec.options().delivers_to_all
}

/// Replaces each `{{ name }}` as a task does, except that Go templates in the values stay unrendered.
fn expand(view: &View, spec: &ServiceSpec, app: &App, template: &str) -> Vec<u8> {
    let component = &spec.task.component;
    let set = |name: &String| {
        let is_it = |target: &FileTarget| target.name.rsplit('/').next() == Some(name.as_str());
        let secret = component.secrets.iter().find(|it| is_it(&it.target));
        let secret = secret.and_then(|it| view.secret(it.id)).map(|it| it.spec.data.expose());
        let config = component.configs.iter().find(|it| is_it(&it.target));
        let config = config.and_then(|it| view.config(it.id)).map(|it| it.spec.data.as_slice());
        let mut env = component.env.iter().filter_map(|entry| entry.split_once('='));
        secret.or(config).or_else(|| Some(env.rfind(|(key, _)| key == name)?.1.as_bytes()))
    };
    let parts = template.splitn(COMPARED_VARIABLES_MAX + 1, "{{").flat_map(|part| {
        let Some((name, rest)) = part.split_once("}}") else { return [&[][..], part.as_bytes()] };
        let default = app.variables.get(name.trim()).and_then(|it| it.default.as_deref());
        let value = AppVariable::source_names(name.trim()).iter().find_map(set);
        [value.unwrap_or(default.unwrap_or_default().as_bytes()), rest.as_bytes()]
    });
    Vec::from_iter(parts.flatten().copied().take(COMPARED_BYTES_MAX)).trim_ascii_end().to_vec()
}

#[cfg(test)]
mod tests {
    use skep_api::{EventTrigger, SecretBytes};

    use super::*;
    use crate::tests::{cluster, service_spec};
    use crate::*;

    fn app(topic: &str, qos: u8) -> App {
        let mut app = App::default();
        app.mqtt_broker.address = "mqtt://{{ host }}".into();
        app.variables
            .insert("site".into(), AppVariable { default: Some("a".into()), secret: false });
        app.events.push(EventTrigger::new(0, EventSource::Mqtt { topic: topic.into(), qos }));
        app
    }

    #[test]
    fn a_write_that_leaves_a_queue_behind_says_so() {
        let apps = [("app:1", "in/{{ site }}/#", 1), ("app:2", "in/a/#", 1), ("app:3", "in/b", 1)];
        let apps = BTreeMap::from(apps.map(|(image, to, qos)| (image.to_owned(), app(to, qos))));
        let mut swarm = cluster("node n1\nsecret host");
        let spec = |setting| service_spec("app", &["image=app:1", "secret=host", setting]);
        let created = admit_create_service(&swarm.view(), spec("replicas=1"), &mut swarm.ids);
        let Admitted { id, mut changes } = created.unwrap();
        note_triggers(&swarm.view(), &mut changes, |image| Some(apps[image].trigger_summary()))
            .unwrap();
        swarm.apply(changes);
        let view = swarm.view();
        let update = |setting| {
            let write = ServiceWrite::Spec(Box::new(spec(setting)));
            admit_update_service(&view, id, view.service(id).unwrap().meta.version, write).unwrap()
        };
        let ends = "ends the MQTT sessions for `in/{{ site }}/#`";
        for (setting, expected) in [
            ("replicas=2", None),
            ("env=OTHER=b", None),
            ("env=SITE=a", None),
            ("image=app:2", None),
            ("env=SPIN_VARIABLE_SITE=b", Some(ends)),
            ("image=app:3", Some(ends)),
            ("label=skep.message_delivery:all", Some(ends)),
            ("image=app:4", Some("may end MQTT sessions")),
        ] {
            let warning = subscription_warnings(&view, &update(setting), &apps).pop();
            assert_eq!(warning.is_some(), expected.is_some(), "{setting}: {warning:?}");
            assert!(warning.zip(expected).is_none_or(|(it, text)| it.contains(text)), "{setting}");
        }
        let host = SecretBytes::new(b"other".to_vec());
        let (rotation, _) = admit_rotate_secret(&view, "host", host, &mut swarm.ids).unwrap();
        assert!(subscription_warnings(&view, &rotation, &apps)[0].contains(ends));
        let without_queue = BTreeMap::from([("app:1".to_owned(), app("in", 0))]);
        assert!(subscription_warnings(&view, &rotation, &without_queue).is_empty());
    }
}
