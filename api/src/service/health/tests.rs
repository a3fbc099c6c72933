//! One check per line, as users write it.

use super::*;

fn parse(test: &[&str]) -> Result<Option<Probe>> {
    Probe::parse(&test.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>())
}

fn http(path: &str, port: Option<u16>) -> Probe {
    Probe::Http { path: path.to_owned(), port }
}

#[test]
fn tests_are_understood_as_what_they_do() {
    for (test, probe) in [
        (&[][..], Some(Probe::Default)),
        (&[""], Some(Probe::Default)),
        (&["NONE"], None),
        (&["CMD", "check", "--deep"], Some(Probe::Command(vec!["check".into(), "--deep".into()]))),
        (&["HTTP", "/healthz?full=1"], Some(http("/healthz?full=1", None))),
        (&["HTTP", "/", "8080"], Some(http("/", Some(8080)))),
        (&["TCP", "5432"], Some(Probe::Tcp { port: 5432 })),
        (&["CMD-SHELL", "curl -f http://localhost/ || exit 1"], Some(http("/", Some(80)))),
        (
            &["CMD-SHELL", "curl --silent --fail -o /dev/null http://127.0.0.1:3000/health"],
            Some(http("/health", Some(3000))),
        ),
        (
            &[
                "CMD-SHELL",
                "wget --no-verbose --tries=1 --spider 'http://localhost:90/a?b=1&c=2' || exit 1;",
            ],
            Some(http("/a?b=1&c=2", Some(90))),
        ),
        (
            &["CMD-SHELL", "wget -qO- localhost:8080/ping > /dev/null 2>&1"],
            Some(http("/ping", Some(8080))),
        ),
        (&["CMD-SHELL", "/usr/bin/curl -fsS -m 5 http://[::1]:81?x"], Some(http("/?x", Some(81)))),
        (&["CMD-SHELL", "curl -f 'http://[::]:81/'"], Some(http("/", Some(81)))),
    ] {
        assert_eq!(parse(test), Ok(probe), "{test:?}");
    }
}

#[test]
fn invalid_checks_are_refused_with_the_reason() {
    for (test, reason) in [
        (&["CMD"][..], "`CMD` needs arguments"),
        (&["HTTP"], "`HTTP` does not take 0 values"),
        (&["HTTP", "health"], "a path must begin with `/` and be printable ASCII, got `health`"),
        (&["HTTP", "/", "0"], "a port must be between 1 and 65535, got `0`"),
        (&["TCP", "http"], "a port must be between 1 and 65535, got `http`"),
        (&["GRPC", "1"], "a test begins with CMD, CMD-SHELL, HTTP, TCP or NONE, got `GRPC`"),
        (&["CMD-SHELL", "pg_isready -U app"], "`pg_isready -U app` can't be run"),
        (&["CMD-SHELL", "curl localhost | grep ok"], "is more than one `curl` or `wget`"),
        (&["CMD-SHELL", "curl localhost || restart"], "is more than one `curl` or `wget`"),
        (&["CMD-SHELL", "curl http://localhost:$PORT/"], "is more than one `curl` or `wget`"),
        (&["CMD-SHELL", "curl 'localhost"], "is more than one `curl` or `wget`"),
        (&["CMD-SHELL", "curl -f https://localhost/"], "tasks do not serve https"),
        (&["CMD-SHELL", "curl -f http://example.com/"], "must name the task itself"),
        (&["CMD-SHELL", "curl -T a localhost"], "the flag `-T` of curl is not supported"),
        (&["CMD-SHELL", "curl -d @body localhost"], "`@body` names a file"),
        (&["CMD-SHELL", "curl -H 'A: b\r\nC: d' localhost"], "is not a header"),
        (&["CMD-SHELL", "curl -H \"A: $TOKEN\" localhost"], "needs the shell"),
        (&["CMD-SHELL", "curl localhost -H"], "needs a value after `-H`"),
        (&["CMD-SHELL", "curl -f"], "must name one URL"),
        (&["CMD-SHELL", "curl a b"], "must name one URL"),
    ] {
        let error = parse(test).expect_err(reason);
        assert!(error.message.contains(reason), "{test:?}: {error}");
        assert!(error.hint.is_some(), "{test:?}");
    }
}

#[test]
fn a_command_is_for_commands_and_a_fetch_for_handlers_too() {
    let command =
        |words: &[&str]| Probe::Command(words.iter().map(|word| (*word).to_owned()).collect());
    let fetch = command(&["curl", "-f", "http://localhost:8080/up"]);
    assert_eq!(fetch.clone().for_kind(WorkloadKind::Http), Ok(http("/up", Some(8080))));
    assert_eq!(fetch.clone().for_kind(WorkloadKind::Command), Ok(fetch));
    let error = command(&["check"]).for_kind(WorkloadKind::Http).expect_err("no `run`");
    assert!(error.message.contains("`check` can't be run"), "{error}");
}

#[test]
fn a_command_that_no_probe_stands_for_runs_in_the_shell() {
    let compiled = Workload::new(WorkloadKind::Command, "wasip2");
    let all = [
        Workload::new(WorkloadKind::Http, "wasip2"),
        compiled.clone(),
        Workload { content: crate::ImageContent::Interpreted, ..compiled },
    ];
    for (test, expected) in [
        (&["CMD-SHELL", "curl -f localhost || exit 1"][..], [""; 3]),
        (&["CMD-SHELL", "curl localhost | grep ok"], ["sh|-c|curl localhost | grep ok"; 3]),
        (&["CMD", "node", "check.js"], ["node|check.js", "", ""]),
        (&["CMD", "./check.sh"], ["./check.sh", "", "./check.sh"]),
        (&["CMD", "curl", "localhost"], ["", "", "curl|localhost"]),
        (&["TCP", "80"], [""; 3]),
    ] {
        let test = test.iter().map(|word| (*word).to_owned()).collect();
        let check = Healthcheck { test, ..Healthcheck::default() };
        let found = all.each_ref().map(|it| check.shell_command(Some(it)).unwrap_or_default());
        assert_eq!(found.map(|words| words.join("|")), expected, "{:?}", check.test);
        assert!(all.iter().all(|it| matches!(check.resolve_for(Some(it)), Ok(Some(_)))));
    }
}

#[test]
fn omitted_values_get_dockers_defaults() {
    let check = Healthcheck { retries: 7, ..Healthcheck::default() };
    let grant = check.resolve().expect("it is understood").expect("it checks");
    let seconds = Duration::from_secs;
    assert_eq!((grant.interval, grant.timeout, grant.retries), (seconds(30), seconds(30), 7));
    assert_eq!((grant.start_period, grant.start_interval), (seconds(0), seconds(5)));
}

#[test]
fn flags_of_curl_and_wget_shape_the_request() {
    let request = |line: &str| {
        let test = vec!["CMD-SHELL".to_owned(), line.to_owned()];
        assert_eq!(Probe::parse(&test), Ok(Some(http("/", Some(80)))), "{line}");
        Healthcheck { test, ..Healthcheck::default() }.request()
    };
    for line in [
        "wget -q --proxy=off http://localhost/",
        "wget -nv -t1 --proxy off -Y off --spider localhost",
        "curl --noproxy '*' --retry 3 --retry-connrefused -w '%{http_code}\\n' --url localhost",
    ] {
        assert_eq!(request(line), HealthRequest::default(), "{line}");
    }
    let pair = |a: &str, b: &str| (a.to_owned(), b.to_owned());
    let expected = HealthRequest {
        method: Some("PUT".to_owned()),
        headers: vec![pair("accept", "*/*; q=1"), pair("user-agent", "probe")],
        credentials: Some(pair("me", "a:$b")),
        body: "a=1&b=2".to_owned(),
        content_type: Some("application/x-www-form-urlencoded".to_owned()),
    };
    for line in [
        "curl -fsH 'Accept: */*; q=1' -A probe -u 'me:a:$b' -d a=1 -XPUT -d b=2 localhost",
        "wget --header=\"Accept: */*; q=1\" -U probe --user me --password \"a:\\$b\" --method PUT \
         --body-data 'a=1&b=2' localhost",
    ] {
        assert_eq!(request(line), expected, "{line}");
    }
    assert_eq!(request("curl --json '{}' localhost").method.as_deref(), Some("POST"));
}

#[test]
fn a_check_is_refused_only_if_it_begins_with_a_program_that_no_task_has() {
    let compiled = Workload::new(WorkloadKind::Http, "wasip2");
    let interpreted = Workload { content: crate::ImageContent::Interpreted, ..compiled.clone() };
    for (test, expected) in [
        (&["CMD-SHELL", " pgrep app && curl -f localhost"][..], [false, false]),
        (&["CMD-SHELL", "/bin/ps|grep app"], [false, false]),
        (&["CMD", "redis-cli", "ping"], [false, false]),
        (&["CMD", "/bin/sh", "-c", "pidof app"], [false, false]),
        (&["CMD", "python3", "-c", "pass"], [false, true]),
        (&["CMD-SHELL", "./ping"], [true, true]),
        (&["CMD-SHELL", "test -e /up || pgrep app"], [true, true]),
        (&["CMD-SHELL", "curl localhost/ping"], [true, true]),
        (&["NONE"], [true, true]),
    ] {
        let test = Vec::from_iter(test.iter().map(|word| (*word).to_owned()));
        let check = Healthcheck { test, ..Healthcheck::default() };
        let found = [&compiled, &interpreted].map(|it| check.check_program(Some(it)).is_ok());
        assert_eq!(found, expected, "{:?}", check.test);
    }
}
