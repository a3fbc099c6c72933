//! The `HEALTHCHECK` and `VOLUME` of an image, as part of the version that runs it.
//!
//! | the service | result |
//! |---|---|
//! | has no health check | the image's applies |
//! | leaves out the test, an interval or the retries | the image supplies those |
//! | mounts nothing at a `VOLUME` | each task gets an anonymous volume there |
//! | cannot use one of them | the deploy warns, and the rest apply |
//!
//! They are stored beside the user's settings, in a task label that the API does not show. So they
//! return with a rollback, and the next image's defaults replace them.

use skep_api::{ComponentSpec, Result, ServiceSpec, excerpt};

use super::{limits, reference, spec};
use crate::state::image_defaults::ImageDefaults;

impl ImageDefaults {
    /// Whether an edit that keeps the image reads its defaults again. Scaling, for example, must not
    /// replace the tasks of a service from a release that ignored them.
    pub fn are_renewed_by_edit(before: &ServiceSpec, after: &ServiceSpec) -> bool {
        let (old, new) = (&before.task.component, &after.task.component);
        before.task.force_update != after.task.force_update
            || (&old.healthcheck, &old.mounts) != (&new.healthcheck, &new.mounts)
            || (&old.secrets, &old.configs) != (&new.secrets, &new.configs)
    }

    /// Stores in `spec` the defaults that can apply to it. Returns why the others cannot.
    pub fn store(self, spec: &mut ServiceSpec) -> Vec<String> {
        let (mut usable, mut reasons) = (Self::default(), Vec::new());
        let mut add = |what: String, change: &dyn Fn(&mut Self)| {
            let mut next = usable.clone();
            change(&mut next);
            match next.check(spec) {
                _ if next == usable => {}
                Ok(()) => usable = next,
                Err(error) => reasons.push(format!("{what} does not apply: {}", error.message)),
            }
        };
        add("HEALTHCHECK".to_owned(), &|next| next.healthcheck = self.healthcheck.clone());
        for volume in &self.volumes {
            add(format!("VOLUME {}", excerpt(volume)), &|next| next.volumes.push(volume.clone()));
        }
        usable.fills_volumes = self.fills_volumes && !usable.volumes.is_empty();
        usable.has_entry_script = self.has_entry_script;
        if usable != Self::default() {
            usable.put(&mut spec.task.component);
        }
        reasons
    }

    fn put(&self, component: &mut ComponentSpec) {
        let json = serde_json::to_string(self).expect("it has no map");
        component.labels.insert(Self::LABEL.to_owned(), json);
    }

    /// Makes the checks that the service would have to pass if it stated these settings.
    fn check(&self, spec: &ServiceSpec) -> Result<()> {
        let mut spec = spec.clone();
        self.put(&mut spec.task.component);
        spec.task.component = Self::applied(&spec.task.component).into_owned();
        limits::check_spec(&spec)?;
        spec::check_component(&spec.task.component)?;
        reference::check_targets(&spec.task.component)
    }
}

#[cfg(test)]
mod tests {
    use skep_api::{DirSource, Grant, Healthcheck};

    use crate::state::image_defaults::ImageDefaults;
    use crate::tests::{cluster, service_spec};
    use crate::{admit_create_service, grant};

    const CURL: &str = "CMD curl -f http://localhost/up";

    fn check(test: &str, retries: u32) -> Healthcheck {
        let test = test.split_whitespace().map(str::to_owned).collect();
        Healthcheck { test, retries, ..Healthcheck::default() }
    }

    /// The grant of a service with the volume `/data` and a secret, and the warnings of its deploy.
    fn deploy(image: ImageDefaults, own: Option<Healthcheck>) -> (Grant, Vec<String>) {
        let mut swarm = cluster("node n1\nsecret key");
        let mut spec = service_spec("web", &["volume=data", "secret=key"]);
        spec.task.component.healthcheck = own;
        let warnings = image.store(&mut spec);
        let created = admit_create_service(&swarm.view(), spec, &mut swarm.ids).unwrap();
        swarm.write(created.changes);
        swarm.run("run");
        (grant(&swarm.view(), &swarm.find("web.1")).unwrap(), warnings)
    }

    #[test]
    fn the_image_supplies_what_the_health_check_leaves_out() {
        for (image, own, expected, warnings) in [
            (CURL, None, Some(check(CURL, 7)), 0),
            (CURL, Some(check("", 1)), Some(check(CURL, 1)), 0),
            (CURL, Some(check("TCP 80", 0)), Some(check("TCP 80", 7)), 0),
            (CURL, Some(check("NONE", 0)), None, 0),
            ("NONE", Some(check("", 1)), None, 0),
            ("", None, None, 0),
            ("CMD pgrep web", Some(check("TCP 80", 0)), Some(check("TCP 80", 7)), 0),
        ] {
            let defaults = ImageDefaults { healthcheck: check(image, 7), ..Default::default() };
            let (grant, said) = deploy(defaults, own);
            assert_eq!(grant.health, expected.and_then(|it| it.resolve().unwrap()), "{image}");
            assert_eq!(said.len(), warnings, "{image}: {said:?}");
        }
    }

    #[test]
    fn a_volume_is_anonymous_unless_the_service_has_its_path() {
        let volumes = ["/cache", "/data/", "/run/secrets/key"].map(str::to_owned).to_vec();
        let (grant, said) = deploy(ImageDefaults { volumes, ..Default::default() }, None);
        let paths = Vec::from_iter(grant.dirs.iter().map(|dir| dir.path.as_str()));
        assert_eq!(paths, ["/data", "/cache", "/tmp"]);
        assert_eq!(grant.dirs[1].source, DirSource::Anonymous);
        assert!(matches!(&said[..], [one] if one.starts_with("VOLUME /run/secrets/key does not")));
    }

    #[test]
    fn a_volume_stays_writable_in_a_read_only_service() {
        let mut swarm = cluster("node n1");
        let mut spec = service_spec("web", &["volume=data"]);
        spec.task.component.read_only = true;
        let volumes = ["/cache", "/data"].map(str::to_owned).to_vec();
        ImageDefaults { volumes, ..Default::default() }.put(&mut spec.task.component);
        let created = admit_create_service(&swarm.view(), spec, &mut swarm.ids).unwrap();
        swarm.write(created.changes);
        swarm.run("run");
        let dirs = grant(&swarm.view(), &swarm.find("web.1")).unwrap().dirs;
        let dirs = Vec::from_iter(dirs.iter().map(|dir| (dir.path.as_str(), dir.read_only)));
        assert_eq!(dirs, [("/data", true), ("/cache", false)]);
    }

    #[test]
    fn the_stored_format_is_pinned() {
        let stored = concat!(
            r#"{"healthcheck":{"test":["NONE"],"interval":{"secs":1,"nanos":0},"#,
            r#""timeout":{"secs":2,"nanos":0},"retries":3,"start_period":{"secs":4,"nanos":0},"#,
            r#""start_interval":{"secs":5,"nanos":0}},"volumes":["/data"]}"#
        );
        let defaults: ImageDefaults = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&defaults).unwrap(), stored);
    }
}
