use super::dockerfiles::plan;
use super::*;
use crate::plan::dockerfile::start::Invocation;

#[test]
fn the_command_chooses_among_go_packages() {
    let both = "RUN go build -o /bin/api ./cmd/a && go install ./cmd/b";
    for (lines, package, arguments) in [
        (format!("{both}\nCMD [\"/bin/api\", \"serve\"]"), "cmd/a", "serve"),
        (format!("{both}\nCMD [\"b\"]"), "cmd/b", ""),
        (format!("{both} && mv /bin/api /server\nCMD [\"/server\"]"), "cmd/a", ""),
        ("CMD go run -tags x ./cmd/a serve".to_owned(), "cmd/a", "serve"),
        ("CMD go run cmd/b/b.go cmd/b/c.go -v".to_owned(), "cmd/b", "-v"),
    ] {
        let text = format!("FROM golang\nWORKDIR /w\nCOPY . .\nEXPOSE 80\n{lines}");
        let files = "go.mod>|cmd/a/a.go>http.ListenAndServe()|cmd/b/b.go>";
        let (_, start, _) = plan(files, &text, "", ("", ""), Invocation::default()).unwrap();
        assert_eq!(start.go.unwrap().package, package, "{lines}");
        assert_eq!(start.launch.command.join(" "), arguments);
    }
}

#[test]
fn a_go_build_keeps_its_tags_values_and_experiments() {
    for (lines, expected) in [
        (r#"RUN go build -ldflags="-s -w -extldflags '-static'" -o a ."#, ""),
        (r#"RUN go build -ldflags "-w -X main.v=1.0""#, r#"GOFLAGS="-ldflags=-X main.v=1.0""#),
        (
            r#"RUN go build -ldflags "-X 'a.b=c d' -X=e.f=g""#,
            r#"GOFLAGS="-ldflags=-X 'a.b=c d' -X e.f=g""#,
        ),
        ("RUN go build -tags 'a b' .", "GOFLAGS=-tags=a,b"),
        ("ENV GOFLAGS=\"-mod=vendor -tags=a\"\nRUN go build", "GOFLAGS=-tags=a"),
        ("RUN GOOS=linux GOEXPERIMENT=jsonv2 go build", "GOEXPERIMENT=jsonv2"),
        ("CMD go run -tags=a .", "GOFLAGS=-tags=a"),
    ] {
        let text = format!("FROM golang\nWORKDIR $GOPATH/src/a\nCOPY . .\n{lines}");
        let (_, start, report) =
            plan("go.mod>", &text, "", ("", ""), Invocation::default()).unwrap();
        let build = start.go.unwrap();
        let variables = build.variables.iter().map(|(name, value)| format!("{name}={value}"));
        assert_eq!(String::from_iter(variables), expected, "{lines}");
        assert_eq!((build.home.to_str(), build.package.as_str()), (Some("/go/src/a"), ""));
        assert!(!report.messages().concat().contains("reach"), "{lines}");
    }
}

#[test]
fn a_go_stage_for_development_finds_its_module() {
    let command = ["go", "run", "cmd/main.go"].map(str::to_owned).to_vec();
    let service = Invocation { command, directory: "/app".to_owned(), ..Invocation::default() };
    let files = "back/go.mod>|back/cmd/main.go>|back/app.env>A=1";
    for (lines, argument) in
        [("", ("SKEP_COPY", "./back:/app")), ("WORKDIR /app\nCOPY back .", ("", ""))]
    {
        let text = format!("FROM golang\n{lines}");
        let (layout, start, _) = plan(files, &text, "", argument, service.clone()).unwrap();
        assert_eq!(layout.target.0, Path::new("back"), "{lines}");
        assert_eq!(start.go.unwrap().package, "cmd");
        assert_eq!(start.launch.variables["PWD"], "/app");
        let secret = ("back/app.env".to_owned(), "/app/app.env".to_owned());
        assert_eq!(start.launch.secrets, [secret]);
    }
}

#[test]
fn a_go_service_gets_the_withheld_settings_that_its_code_names() {
    let files = ".gitignore>local.yml|.env>A=1|.env.dev>A=2|.env.empty>|web/.env>A=3|\
        conf/local.yml>a: 1|conf/public.yml>a: 2|key.pem>-----BEGIN PRIVATE KEY-----";
    for (manifest, code, expected) in [
        ("", "", ""),
        ("godotenv", "", "/.env"),
        ("", r#"Load(".env")"#, "/.env"),
        ("", r#"Load(".env." + mode)"#, "/.env.dev"),
        ("", r#"Read(`./conf/local.yml`, "conf/public.yml")"#, "/conf/local.yml"),
        ("", r#"v.SetConfigName("local")"#, "/conf/local.yml"),
        ("", r#"os.ReadFile("key.pem")"#, "/key.pem"),
    ] {
        let project = project(&format!("{files}|go.mod>{manifest}|main.go>{code}"));
        let compose = compose(project.path());
        let secrets = compose["services"]["web"]["secrets"].as_array().into_iter().flatten();
        let targets = String::from_iter(secrets.map(|it| it["target"].as_str().unwrap()));
        assert_eq!(targets, expected, "{code}");
    }
}
