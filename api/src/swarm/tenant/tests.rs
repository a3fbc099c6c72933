use super::*;

const STORED: &str = r#"{"id":"7","name":"ann","stacks":["ann","lab"],"suspended":true,
"expires_at_ns":5,"quotas":{"memory":1073741824,"tasks":null},"policy":{"ports":[[80,80],[90,99]],
"domains":["a.example"],"nodes":["n1"],"constraints":["node.role==worker"],
"registries":["r.example/ann"],"egress":["*:443"],"bind_mounts":["/srv"],"host_ports":true,
"signing_keys":["PEM"],"require_landlock":true,"require_seccomp":false}}"#;

#[test]
fn stored_records_are_read_and_settings_reproduce_them() {
    let stored: Tenant = serde_json::from_str(STORED).unwrap();
    assert_eq!(serde_json::to_string(&stored).unwrap(), STORED.replace('\n', ""));
    let defaults = r#"{"memory":"1g","stacks":"lab","tasks":"unlimited"}"#;
    let TenantDefaults(defaults) = serde_json::from_str(defaults).unwrap();

    let mut tenant = Tenant::new("7".to_owned(), "ann");
    (tenant.suspended, tenant.expires_at_ns) = (true, Some(5));
    defaults.iter().for_each(|(name, value)| tenant.set(name, value).unwrap());
    stored.policy_values().iter().for_each(|(name, value)| tenant.set(name, value).unwrap());
    assert_eq!(tenant, stored);
}

#[test]
fn a_tenant_needs_both_mechanisms_unless_they_are_waived() {
    let required =
        |tenant: &Tenant| [tenant.grant().require_landlock, tenant.grant().require_seccomp];
    let earlier = STORED.replace(r#"landlock":true"#, r#"landlock":false"#);
    let mut tenant: Tenant = serde_json::from_str(&earlier).unwrap();
    assert_eq!([required(&tenant), required(&Tenant::default())], [[true; 2]; 2]);
    assert_eq!(tenant.policy_values()["require"], "landlock,seccomp");
    for (value, expected) in [("", [false; 2]), ("seccomp", [false, true])] {
        tenant.set("require", value).unwrap();
        assert_eq!(required(&tenant), expected);
        assert_eq!(tenant.policy_values()["require"], value);
    }
}

#[test]
fn serial_ports_are_stored_in_the_policy() {
    let mut tenant = Tenant::new("7".to_owned(), "ann");
    tenant.set("devices", "/dev/ttyS1, /dev/ttyS2").unwrap();
    let stored = serde_json::to_string(&tenant).unwrap();
    assert!(stored.contains(r#""bind_mounts":[],"devices":["/dev/ttyS1","/dev/ttyS2"],"#));
    assert_eq!(serde_json::from_str::<Tenant>(&stored).unwrap(), tenant);
}

#[test]
fn an_invalid_setting_is_named_and_changes_nothing() {
    for (name, value) in [
        ("tasks", "-1"),
        ("memory", "0"),
        ("cpus", "half"),
        ("compile-time", "5"),
        ("ports", "0"),
        ("ports", "90-80"),
        ("ports", "70000"),
        ("domains", "https://a.example"),
        ("registries", "https://r.example"),
        ("egress", "a.example"),
        ("bind-mounts", "/srv/../etc"),
        ("devices", "ttyUSB0"),
        ("devices", "/dev/ttyUSB0:/dev/meter"),
        ("devices", "/dev/video0"),
        ("host-ports", "yes"),
        ("require", "selinux"),
        ("taks", ""),
    ] {
        let mut tenant = Tenant::default();
        let message = tenant.set(name, value).unwrap_err().message;
        assert!(message.contains(name) && message.contains(value), "{message}");
        assert_eq!(tenant, Tenant::default());
    }
}

#[test]
fn the_intersection_of_destinations_allows_only_what_both_allow() {
    for (a, b, both) in [
        ("*:*", "a.example:1", Some("a.example:1")),
        ("*:443", "*.example:*", Some("*.example:443")),
        ("*.example:1", "*.a.example:1", Some("*.a.example:1")),
        ("*.example:1", "a.example:*", Some("a.example:1")),
        ("*.a.example:1", "a.example:1", None),
        ("*.a.example:1", "ba.example:1", None),
        ("192.0.2.7:1", "a.example:1", None),
        ("*:1", "*:2", None),
    ] {
        let [a, b] = [a, b].map(|text| text.parse::<Destination>().unwrap());
        let both = both.map(|text| text.parse::<Destination>().unwrap());
        assert_eq!([a.intersect(&b), b.intersect(&a)], [both.clone(), both]);
    }
}
