use std::collections::BTreeSet;

use skep_api::{KeyText, Secret, SecretBytes};

use super::records::Retired;
use super::*;
use crate::testing::{Cluster, cluster};
use crate::{Change, RECORDS_LEVEL, admit_rotate_secret, admit_update_settings};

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
        swarm.apply(vec![Change::Level(RECORDS_LEVEL)]);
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
    let spec = crate::testing::service_spec("ann_web", &[]);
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
