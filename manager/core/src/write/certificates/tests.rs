use std::collections::BTreeSet;

use skep_api::{KeyText, Secret, SecretBytes};

use super::*;
use crate::state::Retired;
use crate::tests::{Cluster, cluster};
use crate::write::admit::route_secret::admit_route_secrets;
use crate::{Change, admit_rotate_secret, admit_update_settings};

const DIRECTORY: &str = "https://ca.test/dir";
const DAY: u64 = 24 * 3600;
const HOST: &str = "a.test";

/// Performs plans as the leader does, without keys.
struct Leader {
    swarm: Cluster,
    now: u64,
}

impl Leader {
    fn new(routes: &str) -> Self {
        let mut swarm = cluster("secret pem");
        swarm.run(&format!("svc web label=skep.routes:{routes}"));
        Self { swarm, now: 1000 * DAY }
    }

    fn set(&mut self, name: &str, value: &str) {
        let values = [(name.to_owned(), value.to_owned())].into();
        let change = admit_update_settings(&self.swarm.view(), &values).unwrap();
        self.swarm.apply(Vec::from_iter(change));
    }

    fn certificate(&self, host: &str, source: CertificateSource) -> RouteCertificate {
        let mut new = RouteCertificate::default();
        (new.host, new.source) = (host.to_owned(), source);
        (new.not_before, new.not_after) = (self.now, self.now + 90 * DAY);
        new
    }

    fn install(&mut self, host: &str, source: CertificateSource) {
        let changes = install(&self.swarm.view(), &self.certificate(host, source), self.now);
        self.swarm.apply(changes);
    }

    fn fail(&mut self, host: &str, retry_after_secs: Option<u64>) {
        let (view, message) = (self.swarm.view(), "no\nway".to_owned());
        let failure = Failure { message, retry_after_secs, ends_order: true };
        self.swarm.apply(fail(&view, &view.settings().acme, host, &failure, self.now));
    }

    /// Plans until there is an order or nothing to do.
    fn run(&mut self) -> Plan {
        for _ in 0..10 {
            let import = |host: &str, secret: &Secret| {
                Ok(self.certificate(host, CertificateSource::Secret(secret.id.to_string())))
            };
            let plan = plan(&self.swarm.view(), self.now, &BTreeSet::new(), &import);
            self.swarm.apply(plan.changes.clone());
            plan.sign.iter().for_each(|host| self.install(host, CertificateSource::Local));
            if !plan.order.is_empty() || (plan.changes.is_empty() && plan.sign.is_empty()) {
                return plan;
            }
        }
        panic!("the plans do not converge");
    }

    /// Advances time to the next order, and returns the delay.
    fn until_order(&mut self) -> u64 {
        let start = self.now;
        loop {
            let plan = self.run();
            if !plan.order.is_empty() {
                return self.now - start;
            }
            self.now = plan.wake_at.unwrap();
        }
    }

    fn status(&self, host: &str) -> (String, String) {
        let status = status(&self.swarm.view(), host);
        (status.source, status.error)
    }
}

fn acme() -> CertificateSource {
    CertificateSource::Acme(DIRECTORY.to_owned())
}

#[test]
fn nothing_is_ordered_until_acme_is_on_and_never_for_names_it_cannot_validate() {
    let mut leader = Leader::new("a.test,*.example.com,intranet");
    assert_eq!(leader.run().wake_at, Some(leader.now + 60 * DAY));
    assert_eq!(leader.status("*.example.com").0, "local");
    leader.set("acme-directory", "letsencrypt");
    assert!(leader.run().order.is_empty());

    let mut leader = Leader::new(r#"[{"host":"a.test","tls":"acme"}]"#);
    assert!(leader.run().order.is_empty());
    assert!(leader.status(HOST).1.starts_with("ACME is off"));
}

#[test]
fn a_failed_renewal_keeps_the_certificate_and_backs_off() {
    let mut leader = Leader::new(HOST);
    leader.set("acme-directory", DIRECTORY);
    assert_eq!(leader.until_order(), 0);
    leader.install(HOST, acme());
    assert_eq!(leader.until_order(), 60 * DAY);
    for delay in [10, 120, 600, 3600, 10_800, 21_600, 21_600] {
        leader.fail(HOST, None);
        assert_eq!(leader.until_order(), delay);
        assert_eq!(leader.status(HOST), ("acme".into(), "no way".into()));
    }
    leader.fail(HOST, None);
    leader.set("acme-email", "admin@a.test");
    assert_eq!(leader.until_order(), 0, "corrected settings are tried at once");
    leader.install(HOST, acme());
    assert_eq!(leader.status(HOST).1, "");
}

#[test]
fn a_certificate_that_arrives_due_delays_the_next_order() {
    let mut leader = Leader::new(HOST);
    leader.set("acme-directory", DIRECTORY);
    let issued = leader.certificate(HOST, acme());
    leader.now += 200 * DAY;
    assert_eq!(leader.until_order(), 0);
    for delay in [10, 120] {
        let changes = install(&leader.swarm.view(), &issued, leader.now);
        leader.swarm.apply(changes);
        assert_eq!(leader.until_order(), delay);
    }
}

#[test]
fn nothing_shortens_a_rate_limit() {
    let mut leader = Leader::new(HOST);
    leader.set("acme-directory", DIRECTORY);
    leader.run();
    leader.fail(HOST, Some(DAY));
    assert!(admit_renewal(&leader.swarm.view(), HOST, leader.now).is_err());
    leader.set("acme-email", "admin@a.test");
    leader.swarm.run("rm web");
    leader.run();
    leader.swarm.run("svc web label=skep.routes:a.test");
    assert_eq!(leader.until_order(), DAY);
}

#[test]
fn orders_stay_below_300_in_three_hours() {
    let (mut account, mut now, mut orders) = (AcmeAccount::default(), DAY, 0);
    while now <= DAY + 3 * 3600 {
        account.count_order(now);
        (now, orders) = (now.max(account.next_order_at()), orders + 1);
    }
    assert_eq!(orders, 280);
}

#[test]
fn a_removed_route_takes_its_key_off_the_nodes_and_gets_it_back() {
    let mut leader = Leader::new(HOST);
    leader.set("acme-directory", DIRECTORY);
    leader.install(HOST, acme());
    let before = assignments(&leader.swarm.view());
    leader.swarm.run("rm web");
    leader.run();
    assert_eq!((before.len(), assignments(&leader.swarm.view()).len()), (1, 0));
    leader.swarm.run("svc web label=skep.routes:a.test");
    assert!(leader.run().order.is_empty());
    assert_eq!(assignments(&leader.swarm.view()), before);

    leader.swarm.run("rm web");
    leader.now = leader.run().wake_at.unwrap();
    leader.run();
    assert_eq!(leader.swarm.view().records::<Retired>().count(), 0);
}

#[test]
fn a_secret_covers_its_wildcard_expires_and_rotates() {
    let mut leader = Leader::new(r#"[{"host":"*.a.test","tls":{"secret":"pem"}},"b.a.test"]"#);
    leader.run();
    leader.now += 90 * DAY;
    leader.run();
    assert!(leader.status("b.a.test").1.contains("expired"));

    let (view, data) = (leader.swarm.view(), SecretBytes::new(b"new".to_vec()));
    let removal = [Change::Remove(Key::Secret(view.secret_named("pem").unwrap().id))];
    let refusal = admit_route_secrets(&view, None, &removal, |_, _| Ok(())).unwrap_err();
    assert_eq!(refusal.message, "secret 'pem' is in use by route *.a.test");
    leader.swarm.run("wait 1");
    let (changes, _) = admit_rotate_secret(&view, "pem", data, &mut leader.swarm.ids).unwrap();
    leader.swarm.apply(changes);
    leader.run();
    assert_eq!(leader.status("b.a.test"), ("secret".into(), String::new()));
}

#[test]
fn the_stored_formats_do_not_change() {
    fn check<T: Record>(kind: &str, json: &str) -> T {
        let value = serde_json::from_str(json).unwrap();
        assert_eq!((T::KIND, serde_json::to_string(&value).unwrap().as_str()), (kind, json));
        value
    }
    let certificate = r#"{"host":"h","source":{"acme":"d"},"issuer":"i","not_before":1,"not_after":2,"pem":"p","challenge":"c"}"#;
    check::<RouteCertificate>("certificate", certificate);
    check::<Retired>("retired-certificate", certificate);
    let account = r#"{"url":"u","key":"k","email":"e","refilled_at":1,"paused_until":2}"#;
    check::<AcmeAccount>("acme-account", account);
    check::<AcmeAccount>("acme-account", &account.replace(r#""e","#, r#""e","external_kid":"x","#));
    let renewal = r#"{"directory":"d","settings":"s","requested":true,"order":{"url":"u","key":"k"},"failures":1,"retry_at":2,"limited_until":3,"error":"e"}"#;
    check::<Renewal>("certificate-renewal", renewal);
    let ca: LocalCa = check("route-ca", r#"{"certificate":"c","key":"hidden"}"#);
    assert_eq!(ca.key, KeyText("hidden".into()));
    assert!(!format!("{ca:?}").contains("hidden"));
    assert_eq!(RouteCertificate::shard("ab"), 39);
}

#[test]
fn a_tenant_that_keeps_changing_its_hosts_stops_ordering() {
    let mut leader = Leader::new("*.example.com");
    leader.set("acme-directory", DIRECTORY);
    let swarm = &mut leader.swarm;
    let settings = [("routes".to_owned(), "1".to_owned())].into();
    let request = crate::TenantRequest { name: "ann".to_owned(), settings, ..Default::default() };
    let put = crate::admit_put_tenants(&swarm.view(), &[request], swarm.now, &mut swarm.ids);
    swarm.apply(put.unwrap().0);
    let spec = crate::tests::service_spec("ann_web", &[]);
    let mut created = crate::admit_create_service(&swarm.view(), spec, &mut swarm.ids).unwrap();
    crate::admit_owner(&swarm.view(), Some("ann"), &mut created.changes).unwrap();
    swarm.apply(created.changes);
    for (host, is_ordered) in [("a.test", true), ("b.test", true), ("c.test", false)] {
        leader.swarm.run(&format!("update ann_web label=skep.routes:{host}"));
        assert_eq!(leader.run().order == [host], is_ordered, "{host}");
        if is_ordered {
            leader.install(host, acme());
        }
    }
    assert!(leader.status("c.test").1.contains("2 unused certificates"));
    leader.swarm.run("update ann_web label=skep.routes:a.test");
    leader.run();
    assert_eq!(leader.status("a.test").0, "acme");
}

const WILDCARD: &str = "*.t.test";

impl Leader {
    fn with_dns(routes: &str) -> Self {
        let mut leader = Self::new(routes);
        leader.set("acme-directory", DIRECTORY);
        leader.set("acme-dns", "hook");
        leader
    }

    fn hosts(&self) -> Vec<String> {
        self.swarm.view().all::<RouteCertificate>().map(|(host, _)| host.to_owned()).collect()
    }
}

#[test]
fn one_wildcard_covers_the_tenant_domain() {
    let mut leader = Leader::with_dns("ann.t.test,x--ann.t.test,old.t.test");
    leader.install("old.t.test", acme());
    leader.set("tenant-domain", "t.test");
    assert_eq!(leader.run().order, [WILDCARD]);
    leader.fail(WILDCARD, None);
    assert!(leader.run().order.is_empty());
    assert_eq!(leader.hosts(), [WILDCARD, "old.t.test"], "an issued certificate stays meanwhile");
    let error = "the order for *.t.test, which covers this host, has failed";
    assert_eq!(leader.status("ann.t.test"), ("local".into(), error.into()));

    leader.install(WILDCARD, acme());
    leader.run();
    assert_eq!(leader.hosts(), [WILDCARD]);
    assert_eq!(leader.status("old.t.test"), ("acme".into(), String::new()));
    assert!(admit_renewal(&leader.swarm.view(), "ann.t.test", leader.now).is_err());
    assert_eq!(leader.until_order(), 60 * DAY);
    leader.install(WILDCARD, acme());

    leader.set("acme-dns", "off");
    assert!(leader.run().order.is_empty());
    assert_eq!(leader.hosts(), [WILDCARD], "it serves until it is due");
    leader.now += 60 * DAY;
    assert_eq!(leader.run().order, ["ann.t.test"]);
}

#[test]
fn a_host_that_the_wildcard_cannot_serve_has_its_own_certificate() {
    let mut leader =
        Leader::with_dns(r#"["x.ann.t.test","t.test",{"host":"l.t.test","tls":"local"}]"#);
    leader.swarm.run("svc edge label=skep.routes:edge.t.test label=skep.offline_secrets:72h");
    leader.set("tenant-domain", "t.test");
    leader.run();
    assert_eq!(leader.hosts(), [WILDCARD, "edge.t.test", "l.t.test", "t.test", "x.ann.t.test"]);
    let view = leader.swarm.view();
    let by_dns = |host| uses_dns(&view, &view.swarm_settings().acme, host);
    assert_eq!([WILDCARD, "t.test", "x.ann.t.test"].map(by_dns), [true, true, false]);
}

#[test]
fn a_tenants_wildcard_is_ordered_only_under_the_tenant_domain() {
    let mut leader = Leader::with_dns(HOST);
    leader.set("tenant-domain", "t.test");
    let swarm = &mut leader.swarm;
    let request = crate::TenantRequest { name: "ann".to_owned(), ..Default::default() };
    let put = crate::admit_put_tenants(&swarm.view(), &[request], swarm.now, &mut swarm.ids);
    swarm.apply(put.unwrap().0);
    let view = swarm.view();
    for (stack, host, is_ordered) in
        [("ann", "*.ann.t.test", true), ("ann", "*.at.test", false), ("shop", "*.at.test", true)]
    {
        let refusal = wildcard_refusal(&view, &view.swarm_settings().acme, stack, host);
        assert_eq!(refusal.is_none(), is_ordered, "{stack} {host}");
    }
}

#[test]
fn a_txt_record_is_removed_once_no_order_continues() {
    let mut leader = Leader::with_dns(WILDCARD);
    leader.run();
    let view = leader.swarm.view();
    let order = PendingOrder { url: "u".into(), key: KeyText::default() };
    let record = DnsChallenge::new("n".into(), "v".into());
    let stored = r#"{"name":"n","value":"v","failures":0,"retry_at":0}"#;
    assert_eq!(serde_json::to_string(&record).unwrap(), stored);
    let put = view.put_record(WILDCARD, "", &record);
    leader.swarm.apply(vec![put]);
    leader.swarm.apply(save_order(&view, &view.settings().acme, WILDCARD, &order, None));
    let (view, failure) = (leader.swarm.view(), Failure::default());
    leader.swarm.apply(fail(&view, &view.settings().acme, WILDCARD, &failure, leader.now));
    assert!(leader.run().clean.is_empty(), "the order waits for its next attempt");

    leader.swarm.run("rm web");
    for delay in [10, 600, 3600, DAY, 0] {
        assert_eq!(leader.run().clean, [WILDCARD]);
        leader.swarm.apply(DnsChallenge::fail_removal(&leader.swarm.view(), WILDCARD, leader.now));
        assert!(leader.run().clean.is_empty());
        leader.now += delay;
    }
    assert_eq!(leader.swarm.view().all::<DnsChallenge>().count(), 0);
}

#[test]
fn incomplete_settings_are_refused() {
    for (name, value, expected) in [
        ("acme-eab-kid", "kid", "both a key ID and a key"),
        ("acme-dns", "rfc2136://192.0.2.1", "need a TSIG key"),
    ] {
        let swarm = cluster("node n1");
        let values = [(name.to_owned(), value.to_owned())].into();
        let error = admit_update_settings(&swarm.view(), &values).unwrap_err();
        assert!(error.message.contains(expected), "{error}");
    }
}
