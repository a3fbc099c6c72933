use skep_api::{ServiceSpec, StoreSpec};
use skep_compose::{Service, VolumeMount};

use super::containers::remedy;
use super::mounts::is_source;
use super::obstacles::Remedy;
use super::proxies::rules;
use super::settings::access_rule;
use super::single_node::adapt;
use super::*;
use crate::facts::LocalDisk;

fn stack<'a>(directory: &'a str, project: &'a Project) -> Stack<'a> {
    Stack { project, directory, sources: Vec::new(), is_generated: false, disk: &LocalDisk }
}

#[test]
fn a_container_is_bound_unless_it_is_a_tool_a_proxy_or_a_language() {
    for (image, command, expected) in [
        ("postgres:16", "", Some(Remedy::Bind(vec![5432, 7000]))),
        ("postgres:16", "-p 7000", Some(Remedy::Bind(vec![7000, 5432]))),
        ("acme/finder", "", Some(Remedy::Bind(vec![7000]))),
        ("postgres", "/bin/true", Some(Remedy::LeaveToDocker)),
        ("adminer", "", Some(Remedy::LeaveToDocker)),
        ("library/nginx:alpine", "", Some(Remedy::OmitProxy)),
        ("node:22", "", None),
    ] {
        let (command, expose) = (vec![command.into()], vec!["7000".into()]);
        let service = Service { command, expose, ..Service::default() };
        assert_eq!(remedy(&stack("", &Project::default()), &service, image).0, expected, "{image}");
    }
}

#[test]
fn the_names_of_its_files_do_not_make_a_writable_directory_source() {
    let context = tempfile::tempdir().unwrap();
    let main = "require('./shop/index'); save('./uploads/a'); require('./plugins/' + name)";
    std::fs::write(context.path().join("main.js"), main).unwrap();
    for (name, expected) in [
        ("src", true),
        ("shop", true),
        ("uploads", false),
        ("uploads/src", false),
        ("plugins", false),
    ] {
        let source = context.path().join(name);
        std::fs::create_dir(&source).unwrap();
        for file in ["index.js", "__init__.py", "package.json"] {
            std::fs::write(source.join(file), "").unwrap();
        }
        assert_eq!(is_source(&LocalDisk, context.path(), &source, false), expected, "{name}");
        assert!(is_source(&LocalDisk, context.path(), &source, true), "{name}");
    }
}

#[test]
fn access_rules_make_a_proxy_a_guard() {
    for (kind, expected) in [("basicAuth.users", true), ("compress", false)] {
        let labels = [(format!("traefik.http.middlewares.a.{kind}"), String::new())].into();
        let proxy = Service { image: "traefik".to_owned(), labels, ..Service::default() };
        let services = [("proxy".to_owned(), proxy.clone())].into();
        let project = Project { services, ..Project::default() };
        assert_eq!(access_rule(&stack("", &project), &proxy).is_some(), expected);
    }
}

#[test]
fn the_name_of_a_built_image_does_not_make_it_a_proxy() {
    let labels = [("traefik.http.routers.a.rule".to_owned(), "Host(`a`)".to_owned())].into();
    let services = [("api".to_owned(), Service { labels, ..Service::default() })].into();
    let project = Project { services, ..Project::default() };
    let mut web = Service { image: "traefik-demo-web".to_owned(), ..Service::default() };
    assert_eq!(rules(&stack("", &project), &web).len(), 1);
    web.build.dockerfile = "FROM node\nRUN python <<E\nfrom traefik import a\nE\n".to_owned();
    assert_eq!(rules(&stack("", &project), &web), []);
}

#[test]
fn each_proxys_rule_is_found_whether_it_is_mounted_or_copied() {
    for (image, target, text, expected) in [
        ("nginx", "/etc/nginx/templates", "location /a { return 403; }", true),
        ("httpd", "/usr/local/apache2/conf", "Require valid-user", true),
        ("haproxy", "/usr/local/etc/haproxy", "http-request auth", true),
        ("caddy", "/etc/caddy", "basic_auth {", true),
        ("traefik", "/etc/traefik", "ipAllowList:", true),
        ("nginx", "/etc/nginx", "auth_basic off;", false),
    ] {
        let top = tempfile::tempdir().unwrap();
        std::fs::create_dir(top.path().join("own")).unwrap();
        std::fs::write(top.path().join("own/main"), text).unwrap();
        let mount = VolumeMount {
            kind: "bind".into(),
            source: "own".into(),
            target: target.into(),
            ..VolumeMount::default()
        };
        let ready = Service { image: image.into(), volumes: vec![mount], ..Service::default() };
        let mut built = Service::default();
        built.build.dockerfile = format!("FROM {image}\nCOPY other own/* {target}/");
        for proxy in [ready, built] {
            let rule =
                access_rule(&stack(top.path().to_str().unwrap(), &Project::default()), &proxy);
            assert_eq!(rule.is_some(), expected, "{text}");
        }
    }
}

#[test]
fn only_settings_that_need_other_nodes_are_removed() {
    let mut service = ServiceSpec::default();
    service.task.placement.max_replicas = 1;
    let stores = r#"{"a":{"replicated":true,"size":"1GB"},"b":null}"#;
    service.labels.insert(StoreSpec::OPTION.to_owned(), stores.to_owned());
    assert_eq!(adapt(&mut service), ["x-skep.stores.a.replicated", "deploy.placement"]);
    assert_eq!(service.labels[StoreSpec::OPTION], stores.replace("true", "false"));
    assert!(adapt(&mut service).is_empty());
}

fn load(services: &str) -> Project {
    struct NoFiles;
    impl skep_compose::ReadFile for NoFiles {
        fn read(&self, _: &str) -> std::io::Result<Vec<u8>> {
            Err(std::io::ErrorKind::NotFound.into())
        }
    }
    let text = &format!("services: {{{services}}}");
    let sources = [SourceFile { name: "a.yaml", text }];
    skep_compose::load(&sources, &Default::default(), &NoFiles).unwrap().project
}

#[test]
fn a_compose_file_is_left_to_docker_only_if_it_has_nothing_but_servers_and_their_tools() {
    let db = "db: {image: 'postgres:16', ports: ['5433:5432', '53:53/udp', '54:54/sctp', 9000]}";
    for (other, expected) in [
        ("", Some(vec![5433])),
        ("cache: {image: redis, ports: ['6379:6379']}", Some(vec![6379, 5433])),
        ("admin: {image: adminer, ports: ['8080:8080']}", Some(vec![5433])),
        ("cache: {image: redis, ports: ['7000-7100:6379']}", Some(vec![7000, 5433])),
        ("cache: {image: registry.test/redis}", None),
        ("web: {build: .}", None),
        ("web: {image: acme/shop}", None),
        ("web: {image: nginx}", None),
        ("cache: {image: redis, x-skep: {external: 'a.test:1'}}", None),
    ] {
        let found = localhost::only_servers(&load(&format!("{db}, {other}")));
        assert_eq!(found.map(|it| it.ports), expected, "{other}");
    }
    assert_eq!(localhost::only_servers(&load("admin: {image: adminer}")), None);
}

#[test]
fn localhost_leads_to_the_machine_unless_the_stack_has_its_own_rules() {
    for setting in [
        "networks: {default: {aliases: [localhost]}}",
        "x-skep: {egress: []}",
        "deploy: {labels: {skep.egress: ''}}",
    ] {
        let own = load(&format!("a: {{image: a, {setting}}}"));
        let mut project = own.clone();
        assert!(
            localhost::forward(&mut project, &[(5432, 5432)].into()).is_empty() && project == own,
            "{setting}"
        );
    }
    let (mut project, allowed) = (load("a: {image: a}"), Vec::from_iter((1..=20).chain([1])));
    let ports = localhost::ports(&project, &allowed);
    assert_eq!(localhost::forward(&mut project, &ports), &allowed[..16]);
}

#[test]
fn a_built_service_expects_localhost_if_a_setting_names_a_server_there() {
    let directory = tempfile::tempdir().unwrap();
    for (line, environment, expected) in [
        ("DB_HOST=127.0.0.1", "", true),
        ("REDIS_URL=redis://localhost:6379", "", true),
        ("export URL='postgres://a:b@localhost:5432/c'", "", true),
        ("DSN=a:b@tcp(localhost:5432)/c", "", true),
        ("", "PG: host=localhost user=a", true),
        ("DB_HOST=127.0.0.1", "DB_HOST: db", false),
        ("DB_HOST=db # localhost outside Docker\nSANDBOX_HOST=localhost", "", false),
        ("# DB_HOST=localhost\nHOST=127.0.0.1\nDB_ADMIN=http://localhost:3000", "", false),
    ] {
        std::fs::write(directory.path().join(".env"), line).unwrap();
        let project = load(&format!("a: {{build: ., environment: {{{environment}}}}}"));
        let stack = stack(directory.path().to_str().unwrap(), &project);
        assert_eq!(!localhost::expected_by(&stack, &[5432]).is_empty(), expected, "{line}");
    }
}

#[test]
fn an_exported_value_keeps_its_meaning_in_a_task() {
    assert_eq!(
        withheld::in_task("sqlite:///home/a/b.db", "/home/a", "").unwrap(),
        "sqlite:///b.db"
    );
    assert_eq!(withheld::in_task("http://a/", "/", "").unwrap(), "http://a/");
    assert_eq!(withheld::in_task("http://a/app/b", "/app", "").unwrap(), "http://a/app/b");
    assert_eq!(withheld::in_task("a{{b", "/", ""), None);
}
