//! Seeded mutations of valid input, for the parsers of this crate and of `skep-api`.

use skep_api::{
    Bytes, Destination, Digest, Healthcheck, Id, NanoCpus, Reference, ServiceOption, Subnet, Task,
    decode_text, format_duration, parse_duration,
};
use skep_compose::{print, print_spec, split_command};
use skep_fuzz::text as fuzz;

use super::{deploy, load};

#[test]
fn fuzz_compose_files() {
    let swarm = "x-a: &a {image: 'r.example:5/a:${T:-1}'}\nservices:\n  web:\n    <<: *a\n    \
        command: a 'b c'\n    ports: ['[::1]:80-81:90-91/udp', 7]\n    tmpfs: /t:size=1k\n    \
        volumes: [./a:/b:ro]\n    extra_hosts: [a=::1]\n    stop_grace_period: 1m3.5s\n    \
        x-skep: {egress: [], a10: 0o17, a9: 1.5e3}\n";
    let spec = "name: a\nservices:\n  a: {image: a, mem_limit: 1.5g, labels: [a=$$b]}\n  b:\n    \
        extends: a\n    dns: !reset []\n    depends_on: [a]\n    hostname: ${A:-${B:+c}}\n    \
        ports: [{target: '80', host_ip: 127.0.0.1}]\nconfigs:\n  c:\n    content: |\n      text\n";
    fuzz(&[swarm, spec], |text| {
        let Ok(loaded) = load(&[text, text], &[]) else { return false };
        assert!(
            print(&loaded.project).ends_with('\n') && print_spec(&loaded.project).ends_with('\n')
        );
        deploy(&[text], &[]).is_ok()
    });
}

#[test]
fn fuzz_env_files() {
    fuzz(&["A=1\n# c\nB=\"a\\n\\0101$A\" # d\nC='e\\'f'\nD\nE=${A:?no}"], |text| {
        let file = "services: {a: {env_file: [{path: e, format: raw}]}}";
        load(&[file], &[("e", text.as_bytes())]).is_ok()
            & load(&["{}"], &[(".env", text.as_bytes())]).is_ok()
    });
}

#[test]
fn fuzz_options() {
    let examples: Vec<_> = ServiceOption::ALL.iter().map(|o| o.example_label_value()).collect();
    fuzz(&examples.iter().map(String::as_str).collect::<Vec<_>>(), |text| {
        ServiceOption::ALL.iter().filter(|option| option.check(text).is_ok()).count() > 0
    });
}

#[test]
fn fuzz_command_lines() {
    let lines =
        ["curl -fsH 'A: b' -u a:b -d \"\\$\" http://[::1]:80/a?b || exit 1", "wget -qO- localhost"];
    fuzz(&lines, |line| {
        let test = vec!["CMD-SHELL".to_owned(), line.to_owned()];
        let check = Healthcheck { test, ..Healthcheck::default() };
        assert!(check.request().headers.iter().all(|(_, value)| !value.contains(['\r', '\n'])));
        split_command(line).is_ok() | check.resolve().is_ok()
    });
}

#[test]
fn fuzz_values() {
    fuzz(&["1h2m3.5s", "+7µs"], |text| {
        parse_duration(text).map(|d| assert_eq!(parse_duration(&format_duration(d)), Ok(d))).is_ok()
    });
    fuzz(&["0.25"], |text| {
        text.parse().map(|n: NanoCpus| assert_eq!(n.to_string().parse(), Ok(n))).is_ok()
    });
    fuzz(&["*.example.com:443", "[2001:db8::7]:*"], |text| {
        text.parse().map(|d: Destination| assert_eq!(d.to_string().parse(), Ok(d))).is_ok()
    });
    fuzz(&["1.5GiB", "64m"], |text| text.parse::<Bytes>().is_ok());
    fuzz(&["10.1.0.0/24"], |text| Subnet::parse(text).is_some());
    fuzz(&[&"1a".repeat(13)[..25]], |text| text.parse::<Id<Task>>().is_ok());
    let digest = format!("sha256:{}", "0f".repeat(32));
    fuzz(&[&digest], |text| text.parse::<Digest>().is_ok());
    fuzz(&["r.example:5000/a__b/c-d:1.0", &format!("a@{digest}")], |text| {
        Reference::parse(text).is_some()
    });
    fuzz(&["a\0b\0"], |text| decode_text(&[b"\xff\xfe", text.as_bytes()].concat()).is_ok());
}
