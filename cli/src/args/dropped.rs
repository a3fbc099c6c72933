//! Flags of Docker's `service create` and `service update` that mean nothing to a component: known,
//! and refused with what to do instead.

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};

use crate::error::{CliError, CliResult};

/// How a flag is written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Takes {
    /// `--flag VALUE`
    Value,
    /// `--flag` or `--flag=BOOL`
    Bool,
}

/// Long name, short name, form, and what to do instead.
type Flag = (&'static str, Option<char>, Takes, &'static str);

const NO_USERS: &str = "remove the flag: components have no users or groups";
const NO_KERNEL: &str = "remove the flag: components have no kernel settings; limit tasks with \
             --limit-cpu and --limit-memory";
const NO_SWAP: &str = "components have no swap: --limit-memory is all the memory a task gets";
const GRANTS: &str = "grant access with --network, --mount, --secret and --config instead";
const HOSTS: &str = "list fixed host names in a label: --label-add skep.extra_hosts=db=192.0.2.7";
const NAMES: &str = "tasks resolve the names of the services they share a network with: attach both \
    services to one network (--network name=NETWORK,alias=NAME)";

#[rustfmt::skip]
const FLAGS: &[Flag] = &[
    ("user", Some('u'), Takes::Value, NO_USERS),
    ("group", None, Takes::Value, NO_USERS),
    ("group-add", None, Takes::Value, NO_USERS),
    ("group-rm", None, Takes::Value, NO_USERS),
    ("tty", Some('t'), Takes::Bool, "components have no terminal: read their output with `skep service logs`"),
    ("memory-swap", None, Takes::Value, NO_SWAP),
    ("memory-swappiness", None, Takes::Value, NO_SWAP),
    ("cap-add", None, Takes::Value, GRANTS),
    ("cap-drop", None, Takes::Value, GRANTS),
    ("host-add", None, Takes::Value, HOSTS),
    ("host-rm", None, Takes::Value, HOSTS),
    ("dns", None, Takes::Value, NAMES),
    ("dns-add", None, Takes::Value, NAMES),
    ("dns-rm", None, Takes::Value, NAMES),
    ("dns-option", None, Takes::Value, NAMES),
    ("dns-option-add", None, Takes::Value, NAMES),
    ("dns-option-rm", None, Takes::Value, NAMES),
    ("dns-search", None, Takes::Value, NAMES),
    ("dns-search-add", None, Takes::Value, NAMES),
    ("dns-search-rm", None, Takes::Value, NAMES),
    ("ulimit", None, Takes::Value, NO_KERNEL),
    ("ulimit-add", None, Takes::Value, NO_KERNEL),
    ("ulimit-rm", None, Takes::Value, NO_KERNEL),
    ("sysctl", None, Takes::Value, NO_KERNEL),
    ("sysctl-add", None, Takes::Value, NO_KERNEL),
    ("sysctl-rm", None, Takes::Value, NO_KERNEL),
    ("oom-score-adj", None, Takes::Value, NO_KERNEL),
    ("isolation", None, Takes::Value, "remove the flag: every component runs in its own sandbox"),
    ("credential-spec", None, Takes::Value, "Windows accounts are not supported: pass credentials with --secret"),
];

/// `--init` always holds, so it is accepted without effect: clients send it.
const INIT: &str = "init";

/// Which of them were given.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Dropped {
    given: Vec<&'static str>,
}

/// Makes `--tty` an ordinary flag, for `skep run`.
pub(super) fn with_tty(arg: Arg) -> Arg {
    let flag = arg.action(ArgAction::SetTrue).num_args(0).require_equals(false);
    flag.hide(false).help("Give the task a terminal")
}

impl Dropped {
    /// Whether `--tty` was given. It is not refused after this.
    pub(crate) fn take_tty(&mut self) -> bool {
        self.given.extract_if(.., |name| *name == "tty").count() > 0
    }

    /// Refuses the first flag that was given.
    pub(crate) fn check(&self) -> CliResult<()> {
        let found = FLAGS.iter().find(|flag| self.given.contains(&flag.0));
        let Some((name, _, _, instead)) = found else { return Ok(()) };
        Err(CliError::new(format!("--{name} has no meaning for components"))
            .hint(*instead)
            .code(125))
    }
}

impl Args for Dropped {
    fn augment_args(command: Command) -> Command {
        let init = Arg::new(INIT).long(INIT);
        let flags = FLAGS.iter().map(|(name, short, takes, _)| {
            let arg = Arg::new(*name).long(*name).short(*short).action(ArgAction::Append);
            let arg = arg.allow_hyphen_values(*takes == Takes::Value);
            if *takes == Takes::Bool { optional(arg) } else { arg }
        });
        command.args(flags.chain([optional(init)]).map(|arg| arg.hide(true)))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

fn optional(arg: Arg) -> Arg {
    arg.num_args(0..=1).require_equals(true)
}

impl FromArgMatches for Dropped {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = |flag: &&Flag| matches.value_source(flag.0) == Some(ValueSource::CommandLine);
        Ok(Self { given: FLAGS.iter().filter(given).map(|flag| flag.0).collect() })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
