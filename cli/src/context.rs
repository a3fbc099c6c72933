//! `skep context`: named daemon addresses.
//!
//! The first of these selects the daemon: `--context` or `-H`, `SKEP_HOST`, `SKEP_CONTEXT`, the
//! current context, the local socket, the node of `skep up`.

mod store;
mod up;

use std::path::Path;

use clap::CommandFactory;
use clap::parser::ValueSource;
use serde_json::{Map, Value};

use self::store::{Context, Store};
pub(crate) use self::up::hint_for_stack;
use crate::args::{self, Cli, Connect, ContextSettings};
use crate::client::Address;
use crate::error::{CliError, CliResult};
use crate::out::{self, Column, List, row};
use crate::{connection, inspect, pretty, warnings};

/// The built-in context: `SKEP_HOST` or the local socket.
const DEFAULT: &str = "default";
/// The built-in context of `skep up`. A saved context with this name takes precedence.
const UP: &str = "up";
const COLUMNS: &[Column] = &[("Name", "NAME"), ("Description", "DESCRIPTION"), ("Host", "HOST")];

/// Fills in `connect` from the selected context.
pub(crate) fn resolve(connect: Connect, is_outside_project: fn() -> bool) -> CliResult<Connect> {
    let name = selected(&connect)?;
    if name == DEFAULT {
        let is_implicit = connect.hosts.is_empty() && connect.context.is_none();
        let connect = local(connect);
        return if is_implicit {
            up::unless_daemon_runs(connect, is_outside_project)
        } else {
            Ok(connect)
        };
    }
    let store = Store::read()?;
    if name == UP && !store.contexts.contains_key(UP) {
        return up::host().map(Connect::to);
    }
    let context = store.get(&name)?;
    let choose = |id, given, saved: Option<_>| if is_flag(id) { given } else { saved.or(given) };
    Ok(Connect {
        hosts: vec![context.host],
        tlscacert: choose("tlscacert", connect.tlscacert, context.ca),
        tlscert: choose("tlscert", connect.tlscert, context.cert),
        tlskey: choose("tlskey", connect.tlskey, context.key),
        ..connect
    })
}

/// Selects this host's daemon, unless `connect` names one: the user's own if it runs, otherwise the
/// system's.
pub(crate) fn local(mut connect: Connect) -> Connect {
    const SYSTEM_SOCKET: &str = "/run/skep/skep.sock";
    let has_own = !connect.hosts.is_empty() || connection::default_socket().exists();
    if !has_own && std::path::Path::new(SYSTEM_SOCKET).exists() {
        connect.hosts.push(format!("unix://{SYSTEM_SOCKET}"));
    }
    connect
}

pub(crate) fn run(connect: &Connect, verb: args::Context) -> CliResult<()> {
    match verb {
        args::Context::Create(settings) => save(connect, &settings, |store| {
            if store.contexts.contains_key(&settings.name) {
                return Err(CliError::new(format!("context {:?} already exists", settings.name))
                    .hint("change it with `skep context update`"));
            }
            Ok(Context::default())
        }),
        args::Context::Update(settings) => {
            save(connect, &settings, |store| store.get(&settings.name))
        }
        args::Context::Use { name } => switch(connect, &name),
        args::Context::Show => out::line(&selected(connect)?),
        args::Context::Ls { format, quiet } => {
            let mut names = Vec::from_iter(Store::read()?.contexts.into_keys());
            let has_up = selected(connect)? == UP || up::host().is_ok();
            if has_up && !names.iter().any(|name| name == UP) {
                names.push(UP.to_owned());
            }
            names.insert(0, DEFAULT.to_owned());
            let mut rows = describe(connect, &names)?;
            for (row, name) in rows.iter_mut().zip(names) {
                if format.format.is_none() && !quiet && row["Current"] == true {
                    row["Name"] = format!("{name} *").into();
                }
            }
            List { columns: COLUMNS, further: &[("Current", "CURRENT")], quiet_key: "Name", rows }
                .print(format.format.as_deref(), quiet)
        }
        args::Context::Inspect { format, mut names } => {
            if names.is_empty() {
                names.push(selected(connect)?);
            }
            let found: Vec<_> = describe(connect, &names)?.into_iter().map(Value::Object).collect();
            inspect::print(
                &found,
                &args::Inspect { format: format.format, pretty: false, names },
                pretty::json,
            )
        }
        args::Context::Rm { force, names } => {
            Store::update(|store| {
                for name in &names {
                    check_name(name)?;
                    if !force {
                        check_removable(store, name)?;
                    }
                    store.current.take_if(|current| current == name);
                    store.contexts.remove(name);
                }
                Ok(())
            })?;
            out::line(&names.join("\n"))
        }
    }
}

fn selected(connect: &Connect) -> CliResult<String> {
    match &connect.context {
        Some(_) if is_flag("hosts") => {
            Err(CliError::new("--host and --context cannot be combined"))
        }
        Some(name) => Ok(name.clone()),
        None if !connect.hosts.is_empty() => Ok(DEFAULT.to_owned()),
        None => match std::env::var("SKEP_CONTEXT") {
            Ok(name) if !name.is_empty() => Ok(name),
            _ => Ok(Store::read()?.current.unwrap_or_else(|| DEFAULT.to_owned())),
        },
    }
}

/// Whether a field of [`Connect`] came from the command line and not from the environment.
fn is_flag(id: &str) -> bool {
    let matches = Cli::command().try_get_matches();
    matches.is_ok_and(|matches| matches.value_source(id) == Some(ValueSource::CommandLine))
}

fn switch(connect: &Connect, name: &str) -> CliResult<()> {
    Store::update(|store| {
        store.current = match name {
            DEFAULT => None,
            UP => Some(UP.to_owned()),
            name => store.get(name).map(|_| Some(name.to_owned()))?,
        };
        Ok(())
    })?;
    if selected(connect)? != name {
        out::warn(warnings::overridden_context());
    }
    out::line(name)
}

fn save(
    connect: &Connect,
    settings: &ContextSettings,
    base: impl FnOnce(&Store) -> CliResult<Context>,
) -> CliResult<()> {
    check_name(&settings.name)?;
    if is_flag("access_token") {
        return Err(
            CliError::new("contexts do not store access tokens").hint("set SKEP_TOKEN instead")
        );
    }
    Store::update(|store| {
        let mut context = base(store)?;
        configure(&mut context, connect, settings)?;
        store.contexts.insert(settings.name.clone(), context);
        Ok(())
    })?;
    out::line(&settings.name)
}

fn configure(
    context: &mut Context,
    connect: &Connect,
    settings: &ContextSettings,
) -> CliResult<()> {
    let file = |path: &Path| {
        let absolute = path.metadata().and_then(|_| std::path::absolute(path));
        absolute.map(Some).map_err(|error| CliError::io("open", path, &error))
    };
    if is_flag("hosts") {
        context.host = Address::of(connect)?.to_string();
    }
    for (id, given, saved) in [
        ("tlscacert", &connect.tlscacert, &mut context.ca),
        ("tlscert", &connect.tlscert, &mut context.cert),
        ("tlskey", &connect.tlskey, &mut context.key),
    ] {
        if let Some(path) = given.as_ref().filter(|_| is_flag(id)) {
            *saved = file(path)?;
        }
    }
    for option in &settings.docker {
        match option.split_once('=') {
            Some(("host", host)) => context.host = Address::parse(host)?.to_string(),
            Some(("ca", path)) => context.ca = file(path.as_ref())?,
            Some(("cert", path)) => context.cert = file(path.as_ref())?,
            Some(("key", path)) => context.key = file(path.as_ref())?,
            _ => {
                return Err(CliError::flag(
                    "--docker",
                    option,
                    &"expected host=, ca=, cert= or key=",
                ));
            }
        }
    }
    if let Some(description) = &settings.description {
        context.description.clone_from(description);
    }
    if context.host.is_empty() {
        return Err(
            CliError::new("a context needs a daemon address").hint("add --host ssh://user@host")
        );
    }
    Ok(())
}

fn describe(connect: &Connect, names: &[String]) -> CliResult<Vec<Map<String, Value>>> {
    let (mut store, current) = (Store::read()?, selected(connect)?);
    let (host, description) =
        (Address::of(connect)?.to_string(), "SKEP_HOST or the local socket".to_owned());
    store.contexts.insert(DEFAULT.to_owned(), Context { host, description, ..Default::default() });
    store.contexts.entry(UP.to_owned()).or_insert_with(|| Context {
        host: up::host().unwrap_or_default(),
        description: "The node of `skep up`".to_owned(),
        ..Default::default()
    });
    let path = |path: Option<&Path>| Value::from(path.map(Path::to_string_lossy));
    let describe = |name: &String| {
        let context = store.get(name)?;
        Ok(row([
            ("Name", name.as_str().into()),
            ("Current", (*name == current).into()),
            ("Description", context.description.into()),
            ("Host", context.host.into()),
            ("TLSCACert", path(context.ca.as_deref())),
            ("TLSCert", path(context.cert.as_deref())),
            ("TLSKey", path(context.key.as_deref())),
        ]))
    };
    names.iter().map(describe).collect()
}

fn check_removable(store: &Store, name: &str) -> CliResult<()> {
    if store.current.as_deref() == Some(name) {
        return Err(CliError::new(format!("context {name:?} is in use"))
            .hint("run `skep context use default` first, or pass --force"));
    }
    store.get(name).map(drop)
}

fn check_name(name: &str) -> CliResult<()> {
    if name == DEFAULT {
        return Err(CliError::new("the default context is built in and cannot be changed"));
    }
    if !name.starts_with(|c: char| c.is_ascii_alphanumeric())
        || !name.chars().all(|c| c.is_ascii_alphanumeric() || "_.+-".contains(c))
    {
        return Err(CliError::new(format!("invalid context name {name:?}"))
            .hint("use letters, digits and `_.+-`, starting with a letter or digit"));
    }
    Ok(())
}
