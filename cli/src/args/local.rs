//! The flags of `skep run`, `skep up` and `skep cp`.

use std::net::{IpAddr, Ipv4Addr};

use clap::Args;

use super::{ComposeFiles, ServiceCreate};

#[derive(Debug, Args)]
pub(crate) struct Run {
    /// Remove the job when it exits
    #[arg(long)]
    pub(crate) rm: bool,
    #[command(flatten)]
    pub(crate) job: ServiceCreate,
}

#[derive(Debug, Args)]
pub(crate) struct Up {
    #[command(flatten)]
    pub(crate) files: ComposeFiles,
    /// Rebuild and redeploy when files change
    #[arg(short, long)]
    pub(crate) watch: bool,
    /// Address that published ports listen on
    #[arg(long, value_name = "IP", default_value_t = IpAddr::V4(Ipv4Addr::LOCALHOST))]
    pub(crate) ingress_addr: IpAddr,
    /// Stack name (default: `name:` in the compose file, or the directory name)
    pub(crate) stack: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Cp {
    /// TASK:/PATH, a local path, or `-` for standard input
    #[arg(value_name = "FROM")]
    pub(crate) from: String,
    /// TASK:/PATH, a local path, or `-` for standard output
    #[arg(value_name = "TO")]
    pub(crate) to: String,
}
