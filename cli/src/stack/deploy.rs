//! `stack deploy`.
//!
//! Docker's client returns at once unless told otherwise; this one waits, since a script that deploys
//! must know whether what it deployed runs.

mod dry_run;
mod images_from;
mod overlap;

use std::path::Path;
use std::time::Duration;

use skep_compose::{Compat, Interpolation, Warning, discover};
use skep_wire::pb;

use super::builds::{self, Purpose};
use super::files::{self, Found};
use super::front_page::FrontPages;
use super::obstacles::Survey;
use super::{check_name, list_services, print_actions, revisions, rollback};
use crate::args::{StackDeploy, Waiting};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::interrupt::CODE_INTERRUPTED;
use crate::progress::{self, After};
use crate::{losses, out, registry_auth};

/// How long the rollback after a deploy with `--timeout` is awaited, if that timeout is shorter.
const UNDO_WAIT_MIN: Duration = Duration::from_secs(60);

pub(super) async fn run(client: &Client, args: &StackDeploy) -> CliResult<()> {
    refuse_file(args)?;
    if let Some(stack) = &args.stack {
        check_name(stack)?;
    }
    if !["always", "changed", "never"].contains(&args.resolve_image.as_str()) {
        return Err(CliError::new(format!(
            "Invalid option {} for flag --resolve-image",
            args.resolve_image
        ))
        .hint("use always, changed or never"));
    }
    let mut found = files::load(&args.files, Interpolation::On)?;
    let stack = name(args, &found)?;
    let base = if args.dry_run { None } else { overlap::base(client, &stack).await };
    let in_file = found.loaded.project.expires().map_err(skep_api::Error::from)?;
    let expires = args.expires.as_deref().or(in_file).map(str::to_owned);
    // Before the build, which may add files.
    let skep_api::Provenance { commit, message, .. } =
        revisions::provenance(&found.dir, args.message.as_deref())?;
    if let Some(source) = &args.images_from {
        Box::pin(images_from::apply(client, &mut found, source)).await?;
    }
    let survey = survey(client, args, &stack);
    Box::pin(survey.check(&mut found)).await?;
    Box::pin(super::given::check(client, &found, &stack, args.prune, Vec::new())).await?;
    Box::pin(prepare_images(client, args, &mut found, &stack)).await?;
    for warning in &found.loaded.warnings {
        out::note(warning.to_string().trim_end_matches('\n'));
    }
    let pages = Box::pin(FrontPages::before_deploy(client, &found, &stack)).await?;
    let request = pb::DeployStackRequest {
        expires,
        expiry_lasts: args.expires.is_some(),
        variables: found.loaded.inputs.clone(),
        commit,
        message,
        base,
        ..request(args, &found, &stack)?
    };
    let done = Box::pin(send(client, request)).await;
    if args.dry_run {
        builds::remove_trial_images(client, &found.built).await;
    }
    let done = match done {
        Ok(done) => done,
        Err(status) => return Err(Box::pin(survey.complete(&mut found, &status)).await),
    };
    for warning in &done.warnings {
        out::note(warning);
    }
    if args.dry_run {
        return dry_run::report(args, &stack, &done);
    }
    print_actions(&done.actions)?;
    Box::pin(wait(client, args, &stack, &done.actions)).await?;
    if !args.waiting.detach {
        Box::pin(pages.changed_by(&done.actions).check(client, None)).await;
    }
    Ok(())
}

async fn prepare_images(
    client: &Client,
    args: &StackDeploy,
    found: &mut Found,
    stack: &str,
) -> CliResult<()> {
    let purpose = if args.dry_run { Purpose::DryRun(stack) } else { Purpose::Deploy(stack) };
    if args.build {
        // Fails before the build if the node is not a manager.
        list_services(client, stack).await?;
        return Box::pin(builds::services(client, found, stack, &[], purpose)).await;
    }
    if found.loaded.project.services.values().any(|service| !service.build.context.is_empty()) {
        if args.images_from.is_none() {
            out::note("Using existing images; pass --build to build them first");
        }
        found.loaded.warnings.retain_mut(|warning| {
            let Warning::Unsupported(keys) = warning else { return true };
            keys.retain(|key| key != "build");
            !keys.is_empty()
        });
    }
    if args.images_from.is_some() {
        // They are composed already.
        return Ok(());
    }
    Box::pin(builds::compose_images(client, found, stack, purpose)).await
}

fn survey<'a>(client: &'a Client, args: &StackDeploy, stack: &'a str) -> Survey<'a> {
    let resolves_images = args.resolve_image != "never";
    let (prunes, waits) = (args.prune, !args.waiting.detach);
    Survey { client, stack, builds: args.build, resolves_images, prunes, waits, is_local: false }
}

async fn wait(
    client: &Client,
    args: &StackDeploy,
    stack: &str,
    actions: &[pb::Action],
) -> CliResult<()> {
    let waited = progress::wait_for_actions(client, actions, After::Change, args.waiting).await;
    let code = waited.as_ref().err().map(|error| error.code);
    if code == Some(CODE_INTERRUPTED) {
        return waited;
    }
    let has_failed = code.is_some_and(|code| code != progress::CODE_WAITING);
    // A timeout must not wait for the managers, but a rollback would undo the other deploy.
    if !args.waiting.detach && (code != Some(progress::CODE_TIMEOUT) || args.rollback_on_failure) {
        overlap::check(client, stack, actions, has_failed).await?;
    }
    match waited {
        Err(error) if has_failed && args.rollback_on_failure => {
            let returning = rollback::undo(client, stack, actions)
                .await
                .inspect_err(|_| error.print())
                .map_err(|failed| failed.code(error.code))?;
            let limit = args.waiting.timeout.filter(|it| !it.is_zero());
            let timeout = limit.map(|it| it.max(UNDO_WAIT_MIN));
            let waiting = Waiting { timeout, quiet: true, detach: false };
            let back = progress::wait_for_actions(client, &returning, After::Rollback, waiting);
            let outcome = match Box::pin(back).await.inspect_err(CliError::print) {
                Ok(()) => "was rolled back",
                Err(_) => "has not completed its rollback",
            };
            let message = format!("stack {stack} {outcome}: {}", error.message);
            let hint = error.hint.map(|hint| hint_after_undo(hint, actions));
            Err(CliError { message, hint, ..error })
        }
        waited => waited,
    }
}

/// The rollback has removed the services that the deploy created, with their logs.
fn hint_after_undo(hint: String, actions: &[pb::Action]) -> String {
    let mut created = actions
        .iter()
        .filter(|it| it.kind() == pb::ActionKind::Service && it.verb() == pb::ActionVerb::Create);
    match created.any(|it| hint.contains(&format!(" {}`", it.name))) {
        true => "to inspect the new service, deploy without `--rollback-on-failure`".to_owned(),
        false => hint,
    }
}

/// Shows what the deploy gives up, and then makes it.
pub(super) async fn send(
    client: &Client,
    request: pb::DeployStackRequest,
) -> tonic::Result<pb::DeployStackResponse> {
    let call = async |request| client.control().deploy_stack(request).await;
    losses::show_first(
        client,
        request,
        call,
        |it| [&mut it.losses_first, &mut it.offers_shell],
        |it| [&mut it.losses, &mut it.warnings],
    )
    .await
}

/// Rejects a file given in place of the stack's name.
fn refuse_file(args: &StackDeploy) -> CliResult<()> {
    match &args.stack {
        Some(stack) if args.files.files.is_empty() && Path::new(stack).is_file() => {
            Err(CliError::new(format!("invalid stack name {stack}: it is a file"))
                .hint(format!("did you mean `skep stack deploy -c {stack} NAME`?")))
        }
        _ => Ok(()),
    }
}

fn name(args: &StackDeploy, found: &Found) -> CliResult<String> {
    found.stated_name(args.stack.as_deref())?.ok_or_else(|| {
        let dir = discover::name_of_folder(&found.dir);
        CliError::new("\"stack deploy\" requires the stack's name, or `name:` in the file")
            .hint(format!("for example: skep stack deploy -c compose.yml {dir}"))
    })
}

fn request(args: &StackDeploy, found: &Found, stack: &str) -> CliResult<pb::DeployStackRequest> {
    let credentials = |image: &str| match args.with_registry_auth {
        true => registry_auth::for_image(image),
        false => Ok(None),
    };
    Ok(pb::DeployStackRequest {
        prune: args.prune,
        resolve_image: args.resolve_image.clone(),
        dry_run: args.dry_run,
        with_values: args.format.is_some(),
        fixed_content: found.compat == Compat::Swarm,
        ..files::as_request(stack, found.spec(stack, credentials)?)
    })
}
