//! `skep up`: builds a compose file and runs it on a local node that belongs to the project.
//!
//! situation | the node
//! --- | ---
//! Ctrl-C in the foreground | stops
//! `--detach`, once the stack was accepted | keeps running
//! an error, or Ctrl-C before that | stops, unless it was already running
//! an error with `--watch` | keeps running; the next change starts another attempt
//!
//! Its data stays in every case, until `skep down --volumes`.

mod continuity;
pub(crate) mod down;
mod external;
mod localhost;
mod moved;
mod node;
mod override_file;
mod show;
mod status;
mod variables;
mod warnings;
mod watch;

use std::fs::File;
use std::io::{IsTerminal, stderr, stdin};
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf, absolute};

use skep_api::{RoutePorts, Service, Time};
use skep_build::stack::override_file::{host_ports, http_port};
use skep_build::stack::{context, given, single_node};
use skep_wire::pb;

use self::external::Supplied;
use self::node::Node;
use self::show::Display;
use self::status::Listeners;
use self::watch::Watcher;
use super::files::{self, Found};
use super::front_page::FrontPages;
use super::obstacles::Survey;
use super::{builds, check_name, list_services, print_actions};
use crate::args::{self, Connect, Waiting};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::interrupt::CODE_INTERRUPTED;
use crate::progress::{self, After};
use crate::project::{self, Lock, Project, Record};
use crate::{ago, out, registry_auth};

/// What must be cleaned up after the work was cancelled.
#[derive(Default)]
struct Session {
    node: Option<Node>,
    /// Whether the node runs on after an error or in the background.
    keeps_node: bool,
    lock: Option<File>,
}

pub(crate) fn run(connect: &Connect, args: &args::Up) -> CliResult<()> {
    if let Some(state) = &args.serve {
        return node::serve(&Project::at(state.clone()));
    }
    if !connect.hosts.is_empty() || connect.context.as_ref().is_some_and(|name| name != "up") {
        out::warn(warnings::other_daemon());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let interrupted = skep_node::stop_signal()?;
        let mut session = Session::default();
        let result = tokio::select! {
            // Ctrl-C also makes a compiler fail.
            biased;
            () = interrupted => match args.detach {
                true => Err(CliError::silent(CODE_INTERRUPTED)),
                false => {
                    session.keeps_node = false;
                    out::note("\nStopping; press Ctrl-C again to force it");
                    Ok(())
                }
            },
            result = Box::pin(start(args, &mut session)) => result,
        };
        if let Some(node) = session.node.as_mut().filter(|_| !session.keeps_node) {
            let interrupted = skep_node::stop_signal()?;
            tokio::select! {
                () = Box::pin(node.stop()) => {}
                () = interrupted => node.kill(),
            }
        }
        drop(session.lock);
        result
    })
}

/// Runs the stack. In the foreground, only an error ends this.
async fn start(args: &args::Up, session: &mut Session) -> CliResult<()> {
    let args = &*with_component(&localhost::beside_servers(args)).await;
    let supplied = Supplied::read(args)?;
    let mut watcher = args.watch.then(|| start_watching(args, &supplied)).transpose()?;
    let mut found = match &mut watcher {
        Some(watcher) => load_when_valid(&args.files, watcher).await,
        None => files::load_for_up(&override_file::added_to(&args.files))?,
    };
    let (project, wanted) = prepare(args, &found).await?;
    let stack = wanted.stack.clone();
    let listeners = listeners(&wanted.flags);
    session.lock = Some(project.lock(Lock::Session)?);
    let node = session.node.insert(Node::ensure(&project, wanted).await?);
    session.keeps_node = !node.is_new();
    let client = node.connect().await?;
    if Box::pin(override_file::offer(survey(&client, &stack), args, &mut found)).await? {
        return Ok(());
    }
    override_file::announce(&args.files);
    out::note(&format!(
        "Other commands reach this node with `skep --context up`, or at {}",
        node.record.host()
    ));
    let since = if node.is_new() { Time::from_nanos(0) } else { ago::now() };
    let display = Display::new(&client, &stack, listeners, since);
    let (target, ingress) = (args.target.as_deref(), listeners.ingress);
    let (supplied, host_ports) = (&supplied, &args.node.allow_host_port[..]);
    let has_dialect = args.files.compat.is_some();
    let deployer = Deployer {
        project: &project,
        client: &client,
        stack: &stack,
        supplied,
        target,
        ingress,
        host_ports,
        has_dialect,
    };
    if args.detach {
        let (actions, pages) = deployer.deploy(&mut found, &[]).await?;
        session.keeps_node = true;
        out::note(&format!("{stack} stays in the background until `skep down`"));
        progress::wait_for_actions(&client, &actions, After::Change, Waiting::default()).await?;
        display.summary().await?;
        Box::pin(pages.check(&client, Some(ingress))).await;
        return Ok(());
    }
    Err(tokio::select! {
        error = node.ended() => error,
        error = Box::pin(display.follow()) => error,
        error = Box::pin(deployer.keep_deployed(args, found, watcher)) => error,
    })
}

/// Adds the file that the user selects, in a directory that only has several components.
async fn with_component(args: &args::Up) -> Box<args::Up> {
    let (mut args, all) = (Box::new(args.clone()), files::components());
    if all.len() > 1
        && may_ask()
        && files::paths(&args.files).is_err()
        && let Some(at) = skep_build::ask(out::note, "web", "components", &all).await
    {
        out::note(&format!("`skep up {}` skips this question", all[at]));
        args.files.files.push(all[at].clone());
    }
    args
}

/// Creates the project's state directory, and describes the node that it needs.
async fn prepare(args: &args::Up, found: &Found) -> CliResult<(Project, Record)> {
    let stack = found.project_name(args.stack.as_deref())?;
    check_name(&stack).map_err(|error| error.hint("add `name:` to the compose file"))?;
    if args.stack.is_some() && found.loaded.project.services.contains_key(&stack) {
        out::warn(warnings::service_as_name(&stack));
    }
    let directory = Path::new(&found.dir).canonicalize()?;
    let project = Project::new(&directory, &stack)?;
    Box::pin(moved::take_over(&project, &stack)).await?;
    project.create()?;
    let mut flags = args.node.clone();
    flags.http_port = flags.http_port.or_else(|| http_port(&found.loaded.project));
    let mut flags = node::resolve_flags(&flags, &directory, &project)?;
    for port in host_ports(&found.loaded.project) {
        if !flags.allow_host_port.contains(&port) {
            out::note(&format!("Allowing host port {port}, which a bound service publishes"));
            flags.allow_host_port.push(port);
        }
    }
    let record = Record {
        flags,
        stack,
        directory,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        detached: args.detach,
        ..Record::default()
    };
    Ok((project, record))
}

fn survey<'a>(client: &'a Client, stack: &'a str) -> Survey<'a> {
    Survey {
        client,
        stack,
        builds: true,
        resolves_images: true,
        prunes: true,
        waits: true,
        is_local: true,
    }
}

fn may_ask() -> bool {
    stdin().is_terminal() && stderr().is_terminal() && std::env::var_os("CI").is_none()
}

fn listeners(flags: &args::NodeFlags) -> Listeners {
    Listeners {
        ingress: flags.ingress_addr.unwrap_or(Ipv4Addr::LOCALHOST.into()),
        routes: RoutePorts {
            http: flags.http_port.unwrap_or_default(),
            https: flags.https_port.unwrap_or_default(),
        },
    }
}

#[derive(Clone, Copy)]
struct Deployer<'a> {
    project: &'a Project,
    client: &'a Client,
    stack: &'a str,
    supplied: &'a Supplied,
    target: Option<&'a str>,
    ingress: IpAddr,
    host_ports: &'a [u16],
    /// The user has chosen how the files are read.
    has_dialect: bool,
}

impl Deployer<'_> {
    /// Deploys once, or with a watcher after each change. Completes only with a fatal error.
    async fn keep_deployed(
        self,
        args: &args::Up,
        mut found: Found,
        watcher: Option<Watcher>,
    ) -> CliError {
        let Some(mut watcher) = watcher else {
            return match self.deploy(&mut found, &[]).await {
                Ok((_, pages)) => self.check(pages).await,
                Err(error) => error,
            };
        };
        let mut edited = Vec::new();
        loop {
            let result = self.deploy(&mut found, &edited).await.inspect_err(report);
            watcher.follow(&found.build_files);
            let has_failed = result.is_err();
            edited = tokio::select! {
                edited = watcher.changed() => edited,
                never = self.check(result.unwrap_or_default().1) => never,
            };
            // A failed attempt may have left any project unbuilt.
            if has_failed {
                edited.clear();
            }
            found = load_when_valid(&args.files, &mut watcher).await;
        }
    }

    /// Checks each page once its service runs, and never completes.
    async fn check<T>(self, pages: FrontPages) -> T {
        Box::pin(pages.check_when_running(self.client, self.ingress)).await;
        std::future::pending().await
    }

    /// Builds the projects that changed, and deploys the stack.
    async fn deploy(
        self,
        found: &mut Found,
        edited: &[PathBuf],
    ) -> CliResult<(Vec<pb::Action>, FrontPages)> {
        let Self { client, stack, supplied, target, .. } = self;
        builds::set_target(found, target, &[])?;
        (found.may_ask, found.is_development) = (may_ask(), true);
        found.build_files.private.extend(supplied.files().map(Path::to_owned));
        variables::inherit(found)?;
        // Before the build, which may take minutes.
        Box::pin(survey(client, stack).check(found)).await?;
        // A node that stops removes its services.
        Box::pin(super::given::check(client, found, stack, true, self.project.given())).await?;
        supplied.apply(client, &found.loaded.project).await?;
        Box::pin(builds::services(client, found, stack, edited, builds::Purpose::Deploy(stack)))
            .await?;
        for warning in &found.loaded.warnings {
            out::note(warning.to_string().trim_end_matches('\n'));
        }
        if !matches!(found.loaded.project.expires(), Ok(None)) {
            out::warn(warnings::no_expiry());
        }
        localhost::connect(found, self.host_ports);
        let mut spec = found.spec(stack, registry_auth::for_image)?;
        for service in &mut spec.services {
            for setting in single_node::adapt(service) {
                out::warn(warnings::one_node(setting, &service.name));
            }
        }
        let before = list_services(client, stack).await?;
        let gives = Vec::from_iter(spec.services.iter().flat_map(|it| given::of(stack, it)));
        if !(self.has_dialect || found.is_generated) {
            continuity::check(found, stack, &before, &spec.services)?;
        }
        let request = pb::DeployStackRequest {
            prune: true,
            resolve_image: "always".to_owned(),
            ..files::as_request(stack, spec)
        };
        external::create_networks(client, &request.external_networks).await?;
        let pages = Box::pin(FrontPages::before_deploy(client, found, stack)).await?;
        let done = Box::pin(super::deploy::send(client, request)).await;
        let done = done.map_err(|status| found.refusal(stack, &status))?;
        self.project.save_given(&gives)?;
        // A project's `.env` lies among its files on this machine too, and the user cannot move it.
        let is_as_local = found.is_generated && self.ingress.is_loopback();
        let is_shown = |it: &&String| !(is_as_local && it.contains("` lies inside `/`, "));
        done.warnings.iter().filter(is_shown).for_each(|warning| out::note(warning));
        let mut changed = done.actions.clone();
        changed
            .retain(|action| action.verb() != pb::ActionVerb::Update || !action.changes.is_empty());
        // A deploy does not list the unchanged migrations and jobs that it runs again.
        let mut rerun = list_services(client, stack).await?;
        rerun.retain(|service| {
            has_new_run(&before, service)
                && !changed
                    .iter()
                    .any(|it| it.kind() == pb::ActionKind::Service && it.name == service.spec.name)
        });
        if changed.is_empty() && rerun.is_empty() {
            out::line("No service has changed")?;
        }
        print_actions(&changed)?;
        for service in &rerun {
            out::line(&format!("Running service {} again", service.spec.name))?;
        }
        Ok((done.actions, pages.changed_by(&changed)))
    }
}

fn has_new_run(before: &[Service], service: &Service) -> bool {
    let run = |it: &Service| (it.job.map(|job| job.iteration), it.spec.task.force_update);
    before.iter().any(|old| old.id == service.id && run(old) != run(service))
}

fn start_watching(args: &args::Up, supplied: &Supplied) -> CliResult<Watcher> {
    let paths = files::paths(&override_file::added_to(&args.files))?;
    let mut watcher = Watcher::default();
    // The node's own files may be inside the project.
    let access_log = args.node.access_log.as_ref().and_then(|path| absolute(path).ok());
    project::root().into_iter().chain(access_log).for_each(|path| watcher.exclude(path));
    for path in paths.iter().chain(&args.files.env_files) {
        if path == "-" {
            return Err(CliError::new("--watch cannot read a compose file from standard input")
                .hint("save it to a file and pass that with -f"));
        }
        std::fs::metadata(path).map_err(|error| CliError::io("open", path.as_ref(), &error))?;
        watcher.add(absolute(path)?);
    }
    supplied.files().for_each(|file| watcher.add(file.to_owned()));
    let directory = absolute(&paths[0])?.with_file_name("");
    watcher.add(directory.join(".env"));
    watcher.add(directory);
    out::line(&watch::banner())?;
    Ok(watcher)
}

/// Loads the compose files, retrying after each change, and watches the paths that they name.
async fn load_when_valid(compose: &args::ComposeFiles, watcher: &mut Watcher) -> Found {
    let found = loop {
        match files::load_for_up(&override_file::added_to(compose)) {
            Ok(found) => break found,
            Err(error) => report(&error),
        }
        watcher.changed().await;
    };
    let project = &found.loaded.project;
    let services = || project.services.values();
    for context in services().filter_map(|service| context(&found.dir, &service.build)) {
        watcher.add(context);
    }
    let parts = services().flat_map(|service| builds::parts_of(&found.dir, service));
    for path in parts.filter_map(|part| part.path) {
        watcher.add(path);
    }
    // These are often hidden or git-ignored.
    let secrets = project.secrets.values().map(|secret| &secret.file);
    let configs = project.configs.values().map(|config| &config.file);
    let env_files = services().flat_map(|service| &service.env_file).map(|file| &file.path);
    for file in secrets.chain(configs).chain(env_files).filter(|file| !file.is_empty()) {
        watcher.add(Path::new(&found.dir).join(file).components().collect());
    }
    for mount in services().flat_map(|service| &service.volumes) {
        if mount.kind == "bind" && !mount.read_only {
            watcher.exclude(Path::new(&found.dir).join(&mount.source));
        }
    }
    found
}

fn report(error: &CliError) {
    error.print();
    out::note("Waiting for a change");
}
