//! A sample as its users deploy it: its compose files, with its variables.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use crate::{Daemon, Finished, repository};

/// A stack of `samples/`, on a daemon.
pub struct Sample<'a> {
    daemon: &'a Daemon,
    dir: PathBuf,
    stack: &'a str,
    variables: Vec<(&'a str, String)>,
}

impl<'a> Sample<'a> {
    /// The sample in this directory, deployed under that name.
    pub fn new(daemon: &'a Daemon, dir: &'a str) -> Self {
        let path = repository().join("samples").join(dir);
        Self { daemon, dir: path, stack: dir, variables: Vec::new() }
    }

    /// Fills in a variable of the compose files from now on.
    pub fn set(&mut self, variable: &'a str, value: impl ToString) {
        self.variables.retain(|(name, _)| *name != variable);
        self.variables.push((variable, value.to_string()));
    }

    /// Deploys these files of the sample, and waits until all of it runs.
    pub fn deploy(&self, files: &[&str]) -> Result<Finished> {
        self.run(self.daemon.client(), &[], files)
    }

    /// The same without waiting.
    pub fn deploy_detached(&self, files: &[&str]) -> Result<Finished> {
        self.run(self.daemon.client(), &["--detach"], files)
    }

    /// Deploys with another client, which takes the same arguments.
    pub fn deploy_with(&self, client: Command, files: &[&str]) -> Result<Finished> {
        self.run(client, &["--detach"], files)
    }

    /// The name of a service on the swarm.
    pub fn service(&self, name: &str) -> String {
        format!("{}_{name}", self.stack)
    }

    /// A file of the sample.
    pub fn file(&self, name: impl AsRef<Path>) -> PathBuf {
        self.dir.join(name)
    }

    fn run(&self, mut client: Command, flags: &[&str], files: &[&str]) -> Result<Finished> {
        client.envs(self.variables.iter().map(|(name, value)| (name, value)));
        client.args(["stack", "deploy"]).args(flags);
        for file in files {
            client.arg("-c").arg(self.file(file));
        }
        self.daemon.run(client.arg(self.stack))
    }
}
