//! A tenant of a daemon, and its confined processes.

use std::fs;

use anyhow::Result;

use crate::{Daemon, Finished, free_port, guest, http, wait_for};

/// A tenant that may publish any port of [`free_port`].
pub struct Tenant<'a> {
    daemon: &'a Daemon,
    name: String,
    token: String,
}

impl<'a> Tenant<'a> {
    /// Creates it with these flags, and loads each guest as `NAME/GUEST`.
    pub fn create(daemon: &'a Daemon, name: &str, flags: &str, guests: &[&str]) -> Result<Self> {
        let line = format!("tenant create -q {name} --ports 20000-29999 {flags}");
        let token = daemon.run(daemon.client().args(line.split_whitespace()))?.ok()?;
        let tenant = Self { daemon, name: name.to_owned(), token: token.trim().to_owned() };
        for image in guests {
            fs::copy(guest(image)?, daemon.dir().join("image.wasm"))?;
            tenant.run(&format!("image load image.wasm -t {name}/{image}"))?.ok()?;
        }
        Ok(tenant)
    }

    /// Runs the client with its token, in the daemon's directory.
    pub fn run(&self, line: &str) -> Result<Finished> {
        let mut client = self.daemon.client();
        client.env("SKEP_TOKEN", &self.token).current_dir(self.daemon.dir());
        self.daemon.run(client.args(line.split_whitespace()))
    }

    /// Creates the HTTP service `NAME_SERVICE`, and returns its port once it responds.
    pub fn serve(&self, service: &str, flags: &str, guest: &str) -> Result<u16> {
        let (name, port) = (&self.name, free_port()?);
        let flags = format!("--name {name}_{service} -p {port}:80 {flags}");
        self.run(&format!("service create -d {flags} {name}/{guest}"))?.ok()?;
        wait_for("a response", || http::get(port, "/ping"), |response| response.status < 500)?;
        Ok(port)
    }

    /// The IDs of its processes, which are children of the daemon.
    pub fn processes(&self) -> Result<Vec<u32>> {
        let command = format!("skep\0run-tenant\0{}\0", self.name);
        let parent = format!("PPid:\t{}\n", self.daemon.pid()?);
        let read =
            |pid: u32, file| fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
        let all = fs::read_dir("/proc")?
            .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
        Ok(all
            .filter(|pid| {
                read(*pid, "cmdline") == command && read(*pid, "status").contains(&parent)
            })
            .collect())
    }
}
