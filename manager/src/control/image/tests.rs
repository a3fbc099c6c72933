use parking_lot::Mutex;
use skep_api::{Id, Need, TaskSpec, Time, WorkloadKind};
use skep_manager_core::{Admission, Change, Entry, Object, Store};

use super::*;

fn workload(kind: WorkloadKind) -> Workload {
    Workload::new(kind, "wasip2")
}

/// A registry that has `web:1`, refuses `redis`, and records lookups.
#[derive(Default)]
struct Registry(Mutex<Vec<String>>);

#[tonic::async_trait]
impl ResolveImage for Registry {
    async fn resolve(&self, image: &str, _: Option<&SecretBytes>) -> Result<ResolvedImage> {
        self.0.lock().push(image.to_owned());
        match image {
            "web:1" => Ok(ResolvedImage {
                pinned: "web:1@sha256:new".to_owned(),
                workload: Some(workload(WorkloadKind::Http)),
            }),
            "redis" => Err(Error::invalid("`redis` is a Linux container, not a component")),
            "down" | "down:1" | "cached:1" => Err(Error::new(ErrorKind::Unavailable, "429")),
            _ => Err(Error::not_found("No such image")),
        }
    }

    async fn resolve_tag(
        &self,
        image: &str,
        auth: Option<&SecretBytes>,
        _: Option<&str>,
    ) -> Outcome {
        match self.resolve(image, auth).await {
            Err(error) if image == "cached:1" => {
                let pinned = "r.example/cached:1@sha256:pulled".to_owned();
                Ok((ResolvedImage { pinned, workload: None }, Some(error)))
            }
            result => result.map(|resolved| (resolved, None)),
        }
    }

    fn known(&self, image: &str) -> Option<Workload> {
        (image == "here:1").then(|| workload(WorkloadKind::Command))
    }

    fn loaded(&self, _: &str) -> Option<(String, ImageInfo)> {
        None
    }
}

fn spec(image: &str, label: Option<&str>) -> ServiceSpec {
    let mut spec = ServiceSpec { task: TaskSpec::default(), ..ServiceSpec::default() };
    spec.task.component.image = image.to_owned();
    spec.labels.extend(label.map(|l| (STACK_IMAGE_LABEL.to_owned(), l.to_owned())));
    spec
}

#[tokio::test]
async fn a_tag_is_pinned_when_the_lookup_says_so() {
    let old = Service::new(Id::from_u128(1), spec("web:1@sha256:old", Some("web:1")));
    for (lookup, image, label, before, expected, looked) in [
        (Lookup::Always, "web:1", None, None, "web:1@sha256:new", 1),
        (Lookup::Always, "web:1", None, Some(&old), "web:1@sha256:new", 1),
        (Lookup::Always, "web:1@sha256:old", None, Some(&old), "web:1@sha256:old", 0),
        (Lookup::Changed, "web:1", Some("web:1"), Some(&old), "web:1@sha256:old", 0),
        (Lookup::Changed, "web:1", Some("web:1"), None, "web:1@sha256:new", 1),
        (Lookup::Never, "web:1", Some("web:1"), Some(&old), "web:1@sha256:old", 0),
        (Lookup::Never, "web:2", Some("web:2"), Some(&old), "web:2", 0),
        (Lookup::Never, "web:1", None, None, "web:1", 0),
    ] {
        let (registry, mut spec) = (Registry::default(), spec(image, label));
        let mut found = Found::default();
        pin(&registry, lookup, &mut spec, before, &mut found).await.expect("pinned");
        assert_eq!(found.warnings, [""; 0]);
        assert_eq!(spec.task.component.image, expected, "{lookup:?} {image}");
        assert_eq!(registry.0.lock().len(), looked, "{lookup:?} {image}");
    }
}

#[tokio::test]
async fn an_unrunnable_image_is_refused_and_a_missing_one_is_a_warning() {
    let registry = Registry::default();
    let (mut container, mut unknown) = (spec("redis", None), spec("gone:1", None));
    let mut found = Found::default();
    let refused = pin(&registry, Lookup::Always, &mut container, None, &mut found).await;
    assert!(refused.is_err());
    pin(&registry, Lookup::Always, &mut unknown, None, &mut found).await.expect("stored");
    assert!(found.warnings.concat().starts_with(
        "image gone:1 could not be accessed on a registry to record its digest. The swarm has no"
    ));
    assert!(found.warnings.concat().contains("not Linux containers"));
    assert!(unresolved("r.example/gone:1", true).contains("Each node will access"));
    assert_eq!(unknown.task.component.image, "gone:1");
}

#[tokio::test]
async fn an_unavailable_registry_is_asked_once_and_no_earlier_digest_stands_in() {
    for (image, had, label, is_refused) in [
        ("cached:1", None, None, true),
        ("cached:1", Some("r.example/cached:1@sha256:run"), None, true),
        ("down:1", Some("down:1@sha256:run"), None, true),
        ("down", Some("r.example/down:latest@sha256:run"), Some("down"), true),
        ("down:1", Some("r.example/down:1@sha256:run"), None, false),
        ("down:1", Some("down:0@sha256:run"), Some("down:1"), false),
        ("down:1", None, None, false),
    ] {
        let registry = Registry::default();
        let before = had.map(|had| Service::new(Id::from_u128(1), spec(had, label)));
        let mut found = Found::default();
        for mut spec in [spec(image, label), spec(image, label)] {
            let pinned = pin(&registry, Lookup::Always, &mut spec, before.as_ref(), &mut found);
            let refusal = pinned.await.err().map(|error| error.message);
            let expected = format!("cannot find the current image of {image}: 429");
            assert_eq!(refusal, is_refused.then_some(expected), "{had:?}");
            assert_eq!(spec.task.component.image, image);
        }
        assert_eq!(found.warnings.concat().matches("429").count(), usize::from(!is_refused));
        assert_eq!(registry.0.lock().len(), 1);
    }
}

#[tokio::test]
async fn a_service_says_what_its_image_is_as_long_as_that_is_known() {
    let registry = Registry::default();
    let mut stored = Service::new(Id::from_u128(1), spec("web:1@sha256:old", None));
    stored.workload = Some(workload(WorkloadKind::Command));
    let mut store = Store::new();
    let changes = vec![Change::Create(Object::Service(stored.clone()))];
    store.apply(1, &Entry { time: Time::from_secs(1), changes }).expect("applies");
    let view = store.view();
    for (image, kind) in [
        ("web:1", Some(WorkloadKind::Http)),
        ("web:1@sha256:old", Some(WorkloadKind::Command)),
        ("gone:1", None),
        ("here:1", Some(WorkloadKind::Command)),
    ] {
        let (mut found, mut spec) = (Found::default(), spec(image, None));
        let before = Some(&stored);
        pin(&registry, Lookup::Always, &mut spec, before, &mut found).await.expect("pinned");
        let next = Service { spec: Arc::new(spec), ..stored.clone() };
        let mut changes = vec![Change::Update(Object::Service(next))];
        let facts = |image: &str| found.facts(&registry, image);
        let admission = Admission { image: &facts, ..Admission::unrestricted() };
        admission.complete(&view, &mut changes).expect("in order");
        let noted = changes.iter().find_map(Change::written_service).expect("the service");
        assert_eq!(noted.workload.as_ref().map(|workload| workload.kind), kind, "{image}");
    }
}

#[test]
fn an_image_that_asks_for_more_than_the_one_before_is_reported() {
    use Need::{HttpRequests, Sockets};
    let workload =
        |needs: &[Need]| Workload { needs: needs.into(), ..workload(WorkloadKind::Http) };
    for (had, has, more) in [
        (&[][..], &[][..], None),
        (&[Sockets, HttpRequests], &[Sockets], None),
        (&[Sockets], &[Sockets, HttpRequests], Some("wasi:http/outgoing-handler")),
        (&[], &[Sockets], Some("wasi:sockets")),
    ] {
        let mut before = Service::new(Id::from_u128(1), spec("web:1@sha256:old", None));
        before.workload = Some(workload(had));
        let mut found = Found::default();
        found.workloads.insert("web:2@sha256:new".to_owned(), workload(has));
        found.compare(&before, &spec("web:2@sha256:new", None));
        let messages = more.map(|interface| {
                format!(
                    "image web:2 needs more access than the previous image: it imports {interface}: needs a \
                     network"
                )
            });
        assert_eq!(found.warnings, Vec::from_iter(messages), "{had:?} {has:?}");
    }
}

#[test]
fn an_unknown_lookup_is_named() {
    let error = Lookup::parse("foo").expect_err("refused");
    assert_eq!(error.message, "Invalid option foo for flag --resolve-image");
    assert_eq!(Lookup::parse(""), Ok(Lookup::Always));
}
