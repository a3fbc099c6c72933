//! Settings have their effect, in both dialects and in any encoding.

use std::collections::BTreeMap;

use skep_api::{Bytes, MountKind};
use skep_compose::{print, print_spec, recover};

use super::{deploy, load, service};

/// Lines that select Docker's dialect and the Compose Specification.
const DIALECTS: [&str; 2] = ["", "name: s\n"];

fn warnings(text: &str, files: &[(&str, &[u8])]) -> String {
    load(&[text], files).unwrap().warnings.iter().map(ToString::to_string).collect()
}

#[test]
fn a_host_address_survives_merging_printing_and_recovery() {
    for last in ["'[::1]:83:80'", "{published: 83, target: 80, host_ip: '::1', mode: host}"] {
        let base = service(&format!("ports: [{last}, '127.0.0.1:81-82:80', '127.0.0.2:81:80']"));
        let texts = [&*base, &service("ports: ['0.0.0.0:79:80', '127.0.0.3::80']")];
        let stack = deploy(&texts, &[]).unwrap();
        let ports = stack.services[0].endpoint.ports.iter();
        let at = |addr: Option<_>| addr.map(|addr| format!("@{addr}")).unwrap_or_default();
        let ports: Vec<_> = ports.map(|it| format!("{}{}", it.published, at(it.host_ip))).collect();
        assert_eq!(
            ports,
            ["0@127.0.0.3", "79", "81@127.0.0.1", "81@127.0.0.2", "82@127.0.0.1", "83@::1"]
        );
        let recovered = recover("s", &stack, &BTreeMap::new());
        for printed in [print(&load(&texts, &[]).unwrap().project), print_spec(&recovered)] {
            assert!(!printed.contains("x-skep"), "{printed}");
            assert_eq!(deploy(&[&printed], &[]).unwrap(), stack, "{printed}");
        }
    }
    let error = load(&[&service("ports: [{target: 80, host_ip: localhost}]")], &[]).unwrap_err();
    assert_eq!(error.message, "Invalid ip address: localhost");
}

#[test]
fn two_addresses_can_have_one_bus_as_their_target() {
    let entry = |address| format!("{{source: /dev/i2c-0@{address}, target: /bus}}");
    let text = service(&format!("devices: [{}, {}]", entry("0x48"), entry("0x49")));
    let stack = deploy(&[&text, &text], &[]).unwrap();
    let expected = "/dev/i2c-0@0x48:/bus@0x48,/dev/i2c-0@0x49:/bus@0x49";
    assert_eq!(stack.services[0].labels["skep.devices"], expected);
}

#[test]
fn serial_ports_are_requested_and_other_devices_get_a_warning() {
    let label =
        |texts: &[&str]| deploy(texts, &[]).unwrap().services[0].labels["skep.devices"].clone();
    for dialect in DIALECTS {
        let text =
            dialect.to_owned() + &service("devices: ['/dev/ttyUSB0:/dev/meter:rwm', /dev/dri]");
        assert_eq!(label(&[&text]), "/dev/ttyUSB0:/dev/meter");
        let warned = warnings(&text, &[]);
        assert!(warned.contains("device `/dev/dri` is ignored: only serial ports"), "{warned}");
        assert!(!warned.contains("unsupported options"), "{warned}");
        let bad = dialect.to_owned() + &service("devices: ['/dev/ttyUSB0:meter']");
        assert!(deploy(&[&bad], &[]).unwrap_err().message.contains("absolute paths"));
    }
    let base = service(
        "devices: [{source: /dev/ttyS1, target: /m}, {source: /dev/ttyS2, permissions: r}]",
    );
    let other = service("devices: ['/dev/ttyS3:/m']");
    assert_eq!(label(&[&base, &other]), "/dev/ttyS3:/m,/dev/ttyS2:/dev/ttyS2:r");
    assert_eq!(label(&[&service("devices: ['/dev/ttyS1:/m']"), &other]), "/dev/ttyS3:/m");
    assert!(!warnings(&base, &[]).contains("devices"));
}

#[test]
fn keys_that_a_component_notices_have_their_effect() {
    for dialect in DIALECTS {
        let keys = "stdin_open: true, extra_hosts: ['db:192.0.2.7', 'six=[::1]'], \
                    tmpfs: '/run:size=1k', environment: {mode: '644'}";
        let web = deploy(&[&(service(keys) + dialect)], &[]).unwrap().services.remove(0);
        assert_eq!(web.labels["skep.open_stdin"], "true");
        assert_eq!(web.labels["skep.extra_hosts"], "db=192.0.2.7,six=::1");
        assert_eq!(web.task.component.mounts[0].kind, MountKind::Tmpfs { size: Some(Bytes(1024)) });
        assert_eq!(web.task.component.env, ["mode=644"]);
    }
}

#[test]
fn an_override_file_keeps_or_narrows_egress() {
    for dialect in DIALECTS {
        let base = service("x-skep: {egress: ['a.example:443']}") + dialect;
        for (over, egress) in [("rebalance: true", "a.example:443"), ("egress: []", "")] {
            let stack = deploy(&[&base, &service(&format!("x-skep: {{{over}}}"))], &[]).unwrap();
            assert_eq!(stack.services[0].labels["skep.egress"], egress, "{dialect}{over}");
        }
    }
}

#[test]
fn settings_that_would_lose_data_or_widen_access_are_refused() {
    let volume = |keys| service("volumes: ['data:/d']") + &format!("volumes: {{data: {keys}}}");
    for (text, cause) in [
        (volume("{driver: local, driver_opts: {type: nfs}}"), "`driver_opts` with type `nfs`"),
        (volume("{driver: rexray}"), "driver `rexray`"),
        (service("network_mode: none"), "`network_mode: none`"),
    ] {
        assert!(deploy(&[&text], &[]).unwrap_err().message.contains(cause), "{cause}");
    }
    deploy(&[&volume("{driver: local}")], &[]).unwrap();
}

#[test]
fn misplaced_and_misspelt_settings_get_a_warning() {
    for (text, warning) in [
        (service("labels: {skep.egress: ''}"), "move it to `deploy.labels`"),
        (service("deploy: {x-skep: {egress: []}}"), "deploy.x-skep"),
        (service("") + "x-skep: {egress: []}", "at the top level"),
        (service("depends_on: [web]"), "dependency cycle detected: web -> web"),
        (service("volumes: ['/a:/b:readonly']"), "volumes (:readonly)"),
        (service("secrets: [{source: a, taget: b}]"), "secrets.taget"),
        ("networks: {a: {external: true, internal: true}}".to_owned(), "networks.internal"),
    ] {
        assert!(warnings(&text, &[]).contains(warning), "{warning}");
    }
}

#[test]
fn a_change_of_dialect_names_its_cause_and_the_affected_variables() {
    let files = [("a.env", &b"PASS=hunter$two #1\nSAME=1\nQUOTED='a'\nOWN='b'"[..])];
    let with = |replicas| {
        let keys =
            format!("env_file: a.env, environment: [OWN=c], deploy: {{replicas: {replicas}}}");
        warnings(&service(&keys), &files)
    };
    assert_eq!(with("1"), "");
    let warning = with("'1'");
    assert!(warning.starts_with("`services.web.deploy.replicas` (c.yml, line 1"), "{warning}");
    assert!(warning.contains(": PASS, QUOTED (service web).") && !warning.contains("hunter"));
}

#[test]
fn an_export_line_that_changes_the_dialect_gets_the_warning() {
    let files = [("a.env", &b"PASS=hunter$two\nexport NEW=1\nSAME=1"[..])];
    let warning = warnings(&service("env_file: a.env"), &files);
    assert!(warning.contains("a.env, line 2"), "{warning}");
    assert!(warning.contains(": PASS (service web)."), "{warning}");
}

#[test]
fn files_may_be_utf16_with_cr_line_ends() {
    let encode = |text: &str| -> Vec<u8> {
        format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
    };
    let own = "services:\r  web:\r    image: $IMAGE\r    env_file: a.env\r";
    let (dotenv, env, included) = (encode("X=1\rIMAGE=app\r"), encode("A=é\rB=2\r"), encode(own));
    let files = [(".env", &dotenv[..]), ("a.env", &env), ("b.yml", &included)];
    for text in [own, "include: [b.yml]", "services: {web: {extends: {file: b.yml, service: web}}}"]
    {
        let component = deploy(&[text], &files).unwrap().services.remove(0).task.component;
        assert_eq!((&*component.image, &*component.env.join(" ")), ("app", "A=é B=2"), "{text}");
    }
}

#[test]
fn a_non_breaking_space_is_named_unless_it_is_content() {
    let load = |text: &str| load(&[&text.replace('~', "\u{a0}")], &[]);
    for (text, line) in [
        ("services:\n~~web:\n~~~~image: app\n", 2),
        ("services:\n  web:\n    image: app\n   ~hostname: a\n", 4),
        ("services:\n  web:\n    environment:\n      A: b\n      ~C: d\n", 5),
        ("services:\n  web:\n    image:~app\n", 3),
        ("x-a: |\n  text\n~x-b: 1\n", 3),
    ] {
        let error = load(text).unwrap_err();
        assert!(error.message.contains("non-breaking space (U+00A0)"), "{text}: {error}");
        assert_eq!(error.line, Some(line), "{text}");
    }
    for text in ["x-a: |\n  ~a\n  b:~c", "x-a: 'a\n  ~b'", "x-a: 5~km # a~b"] {
        load(text).expect(text);
    }
}
