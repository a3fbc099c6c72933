//! The flags of `skep tenant`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, Subcommand};
use skep_api::{Quota, Quotas};

use super::{FormatOnly, Inspect, ListArgs, Names};

#[derive(Debug, Subcommand)]
pub(crate) enum Tenant {
    /// Create a tenant and show how it connects
    Create {
        /// Tenant name, which is also its stack and the prefix of its images
        name: String,
        /// Print only the token
        #[arg(short, long)]
        quiet: bool,
        /// Template to start from; flags override its settings
        #[arg(long, value_name = "NAME")]
        template: Option<String>,
        #[command(flatten)]
        settings: TenantSettings,
    },
    /// Create or update the tenants in a YAML file
    Apply(TenantApply),
    /// List tenants
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// Show the quotas and policy of tenants
    Inspect(Inspect),
    /// Change quotas or policy; a list replaces the previous one
    Update {
        #[command(flatten)]
        names: Names,
        #[command(flatten)]
        settings: TenantSettings,
    },
    /// Show or change the settings that new tenants start with
    Defaults {
        #[command(flatten)]
        settings: TenantSettings,
    },
    /// Manage named settings for new tenants
    #[command(subcommand, arg_required_else_help = true)]
    Template(TenantTemplate),
    /// Stop the tasks of tenants and refuse their credentials, keeping their data
    Suspend(Names),
    /// Resume suspended or expired tenants
    Resume {
        /// New expiry: a duration, a time or `never`
        #[arg(long, value_name = "WHEN")]
        expires: Option<String>,
        #[command(flatten)]
        names: Names,
    },
    /// Delete tenants and everything that they own
    #[command(visible_alias = "remove")]
    Rm {
        /// Do not ask for confirmation
        #[arg(short, long)]
        force: bool,
        #[command(flatten)]
        names: Names,
    },
    /// Show the CPU, memory, requests and bytes that tenants use
    Usage {
        /// Output format: `json`, `yaml`, `table TEMPLATE` or a Go template
        #[arg(long, value_name = "TEMPLATE")]
        format: Option<String>,
        /// Tenant names (default: all)
        #[arg(value_name = "NAME")]
        names: Vec<String>,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum TenantTemplate {
    /// Create a template
    Create {
        /// Template name
        name: String,
        #[command(flatten)]
        settings: TenantSettings,
    },
    /// Change a template; existing tenants keep their settings
    Update {
        /// Template name
        name: String,
        /// Settings to remove from the template
        #[arg(long, value_name = "SETTING", value_delimiter = ',')]
        unset: Vec<String>,
        #[command(flatten)]
        settings: TenantSettings,
    },
    /// List templates
    #[command(visible_alias = "list")]
    Ls(FormatOnly),
    /// Remove templates; their tenants stay
    #[command(visible_alias = "remove")]
    Rm(Names),
}

#[derive(Debug, Args)]
pub(crate) struct TenantApply {
    /// YAML file with `tenants` and optional `defaults`, or `-` for standard input
    #[arg(value_name = "FILE", required_unless_present = "file")]
    pub(crate) path: Option<PathBuf>,
    /// The same as FILE
    #[arg(short, long, value_name = "FILE", conflicts_with = "path")]
    pub(crate) file: Option<PathBuf>,
    /// Hand over these existing stacks to the tenants that the file gives them to
    #[arg(long, value_name = "STACK", value_delimiter = ',')]
    pub(crate) adopt: Vec<String>,
    /// Show what would change without changing it
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Output format: `json`, `yaml`, `table TEMPLATE` or a Go template
    #[arg(long, value_name = "TEMPLATE")]
    pub(crate) format: Option<String>,
}

/// The values given for each setting. Managers validate them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TenantSettings(pub(crate) BTreeMap<String, Vec<String>>);

/// The settings that are lists: name, alias, value and help.
#[rustfmt::skip]
const LISTS: [(&str, Option<&str>, &str, &str); 12] = [
    ("stacks", Some("stack"), "STACK", "Stacks that it owns besides the one with its name"),
    ("adopt", None, "STACK", "Hand over these existing stacks, with their secrets, data and credentials"),
    ("ports", Some("port"), "RANGE", "Ports that it may publish (default: five of its own)"),
    ("domains", Some("domain"), "DOMAIN", "Domains for its routes, with their subdomains"),
    ("nodes", Some("node"), "NODE", "Nodes that run its tasks (default: all)"),
    ("constraints", Some("constraint"), "CONSTRAINT", "Placement constraints for all its tasks"),
    ("registries", Some("registry"), "HOST[/PREFIX]", "Registries (default: those in the daemon's configuration)"),
    ("egress", None, "HOST:PORT", "Destinations that its tasks may reach (default: none)"),
    ("bind-mounts", Some("bind-mount"), "DIR", "Host directories that it may mount (default: none)"),
    ("devices", Some("device"), "PATH", "Devices that it may use (default: none)"),
    ("signing-keys", Some("signing-key"), "FILE", "Cosign public keys, one of which must have signed each image"),
    ("require", None, "MECHANISM", "Confinement that its nodes must provide (default: landlock,seccomp)"),
];

fn flags() -> impl Iterator<Item = Arg> {
    let flag = |name: &'static str| Arg::new(name).long(name).help_heading("Policy");
    let expires = flag("expires")
        .value_name("WHEN")
        .help("Suspend it after a duration (8h, 30d), at an RFC 3339 time or date, or `never`");
    let delete_after = flag("delete-after")
        .value_name("DURATION")
        .help("Delete it and its data this long after it expires (0s, 1h, 7d), or `never`");
    let host_ports = flag("host-ports")
        .value_name("BOOL")
        .num_args(0..=1)
        .require_equals(true)
        .default_missing_value("true")
        .help("Allow ports in host mode");
    let lists = LISTS.map(|(name, alias, value, help)| {
        let list = flag(name).action(ArgAction::Append).value_delimiter(',');
        list.aliases(alias).value_name(value).help(help)
    });
    let quotas = Quota::ALL.iter().map(move |quota| {
        let default = quota.format(Quotas::default().limit(*quota));
        flag(quota.name())
            .help_heading("Quotas (each can be `unlimited`)")
            .value_name("LIMIT")
            .help(format!("{} (default {default})", quota.help()))
    });
    [expires, delete_after, host_ports].into_iter().chain(lists).chain(quotas)
}

impl Args for TenantSettings {
    fn augment_args(command: Command) -> Command {
        command.args(flags())
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for TenantSettings {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = flags().filter_map(|flag| {
            let name = flag.get_id().as_str();
            Some((name.to_owned(), matches.get_many::<String>(name)?.cloned().collect()))
        });
        Ok(Self(given.collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.extend(Self::from_arg_matches(matches)?.0);
        Ok(())
    }
}
