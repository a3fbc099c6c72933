//! Override files, read back together with their compose files.

use std::fs;

use serde_json::{Value, json};
use skep_compose::{Compat, Options, ReadFile};

use super::obstacles::{Remedy, add_builds};
use super::*;
use crate::facts::LocalDisk;

const PROXY: &str = "proxy: {image: nginx, ports: ['8080:80'], \
    volumes: ['./a.conf:/etc/nginx/conf.d/a.conf', 'media:/srv/media', './icons:/srv/icons']}";

struct Files;

impl ReadFile for Files {
    fn read(&self, path: &str) -> std::io::Result<Vec<u8>> {
        fs::read(path)
    }
}

/// The merged project, the file's text, and the list of what it does not replace.
struct Written(Project, String, String);

impl Written {
    /// `files` are in a directory `shop`, and the compose file is in `inner` below it.
    fn new(inner: &str, services: &str, files: &[(&str, &str)], more: &[(&str, Remedy)]) -> Self {
        let top = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = top.path().join("shop").join(name);
            fs::create_dir_all(path.with_file_name("")).unwrap();
            fs::write(path, text).unwrap();
        }
        let directory = format!("{}/shop{inner}", top.path().display());
        let compose = format!("{{services: {{{services}}}, volumes: {{media: {{}}}}}}");
        let load = |texts: &[&str]| {
            let sources =
                Vec::from_iter(texts.iter().map(|text| SourceFile { name: "a.yaml", text }));
            let working_dir = directory.clone();
            let options = Options { working_dir, compat: Compat::Spec, ..Options::default() };
            skep_compose::load(&sources, &options, &Files).unwrap().project
        };
        let stack = |project| Stack {
            project,
            directory: &directory,
            sources: Vec::new(),
            is_generated: false,
            disk: &LocalDisk,
        };
        let (first, mut project) = (load(&[&compose]), load(&[&compose]));
        let ready_made = first.services.iter().filter(|it| it.1.build == Build::default());
        let mut all = Vec::from_iter(
            ready_made.map(|it| containers::of_image(&stack(&first), it.0, "", true)),
        );
        let mut remedies = Vec::from_iter(all.iter().filter_map(|it| it.remedy.clone()));
        remedies.extend(more.iter().map(|it| (it.0.to_owned(), it.1.clone())));
        add_builds(&mut project, &mut all);
        let (text, list) = override_file::text(&stack(&project), &remedies, None, |port| port > 80);
        Self(load(&[&compose, &text]), text, list.map(String::from).unwrap_or_default())
    }

    fn option(&self, service: &str, name: &str) -> Value {
        let all = self.0.services[service].extensions.0.get("x-skep");
        all.map(|it| it[name].clone()).unwrap_or_default()
    }
}

#[test]
fn a_proxys_only_service_takes_its_name_port_and_files() {
    let settings = "server {\n location / { proxy_pass http://web:8000; }\n location /m/ { alias /srv/media/; }\n \
        location /icons/ { root /srv; }\n location /docs/ { root /www; }\n location /old { return 301 /; } location /a { proxy_pass http://far.test; }\n client_max_body_size 1m; }";
    let services = format!("{PROXY}, web: {{build: ., volumes: ['media:/data']}}");
    let written = Written::new("", &services, &[("a.conf", settings)], &[]);
    let web = &written.0.services["web"];
    assert_eq!((web.ports[0].published, web.ports[0].target), (8080, 8000));
    assert_eq!(web.networks["default"].as_ref().unwrap().aliases, ["proxy"]);
    assert_eq!(
        written.option("web", "static_files"),
        json!(["/m/=/data/", "/icons/=/proxy/srv/icons/"])
    );
    let mounts = Vec::from_iter(web.volumes.iter().map(|it| (it.target.as_str(), it.read_only)));
    assert_eq!(mounts, [("/data", false), ("/proxy/srv/icons", true)]);
    for line in [
        "a.conf:5: no service has the files of /docs/",
        "a.conf:6: this `return` is not",
        "/a/ leads to far.test",
        "a.conf:7: `client_max_body_size` is not replaced",
    ] {
        assert!(written.2.contains(line) && written.1.contains(line), "{}", written.1);
    }
}

#[test]
fn routes_take_a_proxys_port_and_its_name_leads_to_them() {
    let settings = "location / { proxy_pass http://web; } \
        location /api { rewrite /backend/(.*) /$1 break; proxy_pass http://api:81; }";
    for (variable, is_called) in [("http://proxy:80/api", true), ("http://api", false)] {
        let services =
            format!("{PROXY}, api: {{build: a}}, web: {{build: b, environment: [API={variable}]}}");
        let written = Written::new("", &services, &[("a.conf", settings)], &[]);
        let route = |host| json!({ "host": host, "path": "/api", "port": 81, "tls": "off" });
        let hosts = ["localhost"].into_iter().chain(is_called.then_some("proxy"));
        assert_eq!(written.option("api", "routes"), Value::from_iter(hosts.map(route)));
        assert_eq!(override_file::http_port(&written.0), Some(8080));
        assert_eq!(
            override_file::host_ports(&written.0),
            Vec::from_iter(is_called.then_some(8080))
        );
        assert_eq!(written.0.services.contains_key("proxy"), is_called);
    }
}

#[test]
fn a_port_that_cannot_be_kept_is_named() {
    let services = format!("{}, web: {{build: .}}", PROXY.replace("8080:80", "80:80"));
    let written =
        Written::new("", &services, &[("a.conf", "location / { proxy_pass http://web; }")], &[]);
    assert!(written.2.contains("its port 80 is privileged or in use, so 10081"), "{}", written.2);
}

#[test]
fn nothing_takes_the_place_of_a_proxy_with_an_access_rule() {
    let settings =
        "location / { proxy_pass http://web; } location /m/ { auth_basic a; alias /srv/media/; }";
    let written =
        Written::new("", &format!("{PROXY}, web: {{build: .}}"), &[("a.conf", settings)], &[]);
    assert!(!written.1.contains("web"), "{}", written.1);
}

#[test]
fn no_service_keeps_a_reference_to_one_in_another_profile() {
    let services = "vpn: {image: acme/tunnel}, web: {build: ., network_mode: 'service:vpn'}, \
        feed: {image: acme/feed, expose: [90], network_mode: 'service:vpn'}";
    let written = Written::new("", services, &[], &[]);
    assert_eq!(Vec::from_iter(written.0.services.keys()), ["web"]);
    assert_eq!(written.1.matches("network_mode").count(), 1, "{}", written.1);
    assert_eq!(
        (written.0.services["web"].network_mode.as_str(), written.option("web", "egress")),
        ("", json!([]))
    );
    assert!(written.2.contains("service web: it cannot share the network of vpn"));
}

#[test]
fn no_container_keeps_the_volumes_of_an_omitted_proxy() {
    let services = format!("{PROXY}, renew: {{image: acme/renew, volumes_from: ['proxy:ro']}}");
    let written = Written::new("", &services, &[("a.conf", "")], &[]);
    assert!(written.1.contains("volumes_from: !reset") && written.2.contains("`volumes_from`"));
}

#[test]
fn the_projects_own_image_is_built_from_the_source_beside_it() {
    let named = ("package.json", r#"{"name": "@acme/cart"}"#);
    let cloned = (".git/config", "[remote]\n\turl = https://git.test/acme/Cart.git");
    for (inner, image, files, expected) in [
        ("/", "ghcr.io/acme/shop:2", &[("Containerfile", "")][..], Some(("shop", ""))),
        (
            "/deploy",
            "acme/cart",
            &[("docker/Dockerfile", ""), named],
            Some(("shop", "docker/Dockerfile")),
        ),
        ("/a/b", "acme/cart-api", &[("api/Dockerfile", ""), cloned], Some(("shop/api", ""))),
        ("", "acme/shop-api", &[("Dockerfile", "")], None),
        ("", "acme/other", &[("Dockerfile", "")], None),
    ] {
        let written =
            Written::new(inner, &format!("app: {{image: '{image}', expose: [90]}}"), files, &[]);
        let Build { context, dockerfile, .. } = &written.0.services["app"].build;
        assert_eq!(context.is_empty(), expected.is_none(), "{image}");
        assert!(
            expected.is_none_or(|it| Path::new(context).ends_with(it.0) && dockerfile == it.1),
            "{}",
            written.1
        );
    }
}

#[test]
fn mounted_pages_are_built_as_a_site() {
    let services = "web: {image: nginx, volumes: ['./www:/usr/share/nginx/html:ro']}";
    let unmount = [("web", Remedy::Unmount("/usr/share/nginx/html".to_owned()))];
    let written = Written::new("", services, &[("www/index.html", "")], &unmount);
    let web = &written.0.services["web"];
    assert_eq!(web.build.dockerfile, "FROM nginx\nWORKDIR /usr/share/nginx/html\nCOPY . .\n");
    assert!(
        web.image.is_empty()
            && web.volumes.is_empty()
            && Path::new(&web.build.context).ends_with("www")
    );
}

#[test]
fn the_file_explains_a_risk_and_does_not_accept_it() {
    let risk = Remedy::Accept { keys: "ab12".to_owned(), reason: "a: b\n - c".to_owned() };
    let written = Written::new("", "web: {build: .}", &[], &[("web", risk)]);
    assert_eq!(written.0.services["web"].build.args["SKEP_ACCEPT"].as_deref(), Some(""));
    assert!(written.1.contains("#  - c") && written.1.contains("to accept that: \"ab12\""));
}

#[test]
fn services_that_share_a_dockerfile_are_read_by_their_own_stages() {
    let services = "web: {build: {context: ., target: app}}, \
        proxy: {build: {context: ., target: front}, ports: ['8080:80']}";
    let files = [
        (
            "Dockerfile",
            "FROM python AS app\nEXPOSE 8000\nFROM nginx AS front\nCOPY a.conf /etc/nginx/conf.d/\nFROM redis",
        ),
        ("a.conf", "server { location / { proxy_pass http://web:8000; } }"),
    ];
    let written = Written::new("", services, &files, &[("proxy", Remedy::OmitProxy)]);
    assert_eq!(Vec::from_iter(written.0.services["web"].ports.iter().map(|it| it.target)), [8000]);
    assert_eq!(written.2, "");
}
