//! The command lines of each kind of server. They trade durability for speed.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::{Kind, PASSWORD, Server};
use crate::{LIMIT, process};

const INNODB: &str = "--innodb-buffer-pool-size=16M --innodb-log-file-size=8M \
                      --innodb-flush-log-at-trx-commit=0 --innodb-use-native-aio=0";

/// The programs of the newest PostgreSQL server that is installed. Debian keeps them off `PATH`.
pub fn postgres_directory() -> Option<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").ok()?.flatten();
    versions.map(|version| version.path().join("bin")).filter(|it| it.join("initdb").exists()).max()
}

fn postgres(program: &str) -> Result<PathBuf> {
    Ok(postgres_directory().context("PostgreSQL is not installed")?.join(program))
}

impl Kind {
    /// What it logs once it accepts connections.
    pub(super) fn ready_line(self) -> &'static str {
        match self {
            Self::Postgres => "database system is ready to accept connections",
            Self::MariaDb => "ready for connections",
            Self::Redis => "eady to accept connections",
            Self::Mosquitto => " running",
            Self::Nats | Self::CoreNats => "Server is ready",
        }
    }
}

impl Server {
    pub(super) fn initialize(&self) -> Result<()> {
        let directory = self.path().display();
        let mut command = match self.kind {
            Kind::Postgres => {
                // The tests add the roles `md5` and `cleartext` to try those methods.
                let rules = "local all all trust\nhost all md5 all md5\n\
                             host all cleartext all password\nhost all all all scram-sha-256\n";
                self.write("hba.conf", rules)?;
                self.program(&postgres("initdb")?, "-D data -U postgres -E UTF8 --no-sync")
            }
            Kind::MariaDb => {
                let arguments = format!(
                    "--no-defaults --datadir={directory}/data --tmpdir={directory} --skip-test-db \
                     --force --auth-root-authentication-method=normal {INNODB}"
                );
                self.program(Path::new("mariadb-install-db"), &arguments)
            }
            Kind::Redis => return Ok(()),
            Kind::Nats => return self.write("nats.conf", &self.nats_settings()),
            Kind::CoreNats => return self.write("nats.conf", &self.core_nats_settings()),
            Kind::Mosquitto => {
                self.write("mosquitto.conf", &self.mosquitto_settings())?;
                let arguments = format!("-c -b passwords app {PASSWORD}");
                self.program(Path::new("mosquitto_passwd"), &arguments)
            }
        };
        process::run(&mut command, b"", LIMIT)?.ok().map(drop)
    }

    fn nats_settings(&self) -> String {
        format!(
            "server_name: test\nlisten: \"127.0.0.1:-1\"\njetstream {{store_dir: data}}\n\
             authorization {{user: app, password: {PASSWORD}}}\n\
             mqtt {{listen: \"{}:{}\", ack_wait: \"1s\"}}\n",
            self.address(),
            self.port
        )
    }

    fn core_nats_settings(&self) -> String {
        let tls = match self.setup.tls {
            Some(_) => "tls {cert_file: certificate.pem, key_file: key.pem}\n",
            None => "",
        };
        format!(
            "listen: \"{}:{}\"\n{tls}authorization {{users: [{{user: app, password: {PASSWORD}, \
             permissions: {{publish: {{deny: forbidden}}, subscribe: {{deny: forbidden}}}}}}]}}\n",
            self.address(),
            self.port
        )
    }

    fn mosquitto_settings(&self) -> String {
        let tls = match self.setup.tls {
            Some(_) => "certfile certificate.pem\nkeyfile key.pem\n",
            None => "",
        };
        format!(
            "password_file passwords\npersistence true\nmax_queued_messages 20000\nsys_interval 1\n\
             listener 0 socket\nlistener {} {}\n{tls}",
            self.port,
            self.address()
        )
    }

    pub(super) fn create_database(&self) -> Result<()> {
        let statements = match self.kind {
            Kind::Postgres => {
                format!("CREATE USER app PASSWORD '{PASSWORD}'; CREATE DATABASE app OWNER app;")
            }
            Kind::MariaDb => format!(
                "CREATE DATABASE app CHARACTER SET utf8mb4; \
                 GRANT ALL ON *.* TO app@'%' IDENTIFIED BY '{PASSWORD}';"
            ),
            Kind::Redis | Kind::Mosquitto | Kind::Nats | Kind::CoreNats => return Ok(()),
        };
        let database = if self.kind == Kind::Postgres { "postgres" } else { "mysql" };
        process::run(&mut self.client_of(database)?, statements.as_bytes(), LIMIT)?.ok().map(drop)
    }

    pub(super) fn server(&self) -> Result<Command> {
        let directory = self.path().display();
        let address = self.address();
        let port = self.port;
        let certificate = format!("{directory}/certificate.pem");
        let key = format!("{directory}/key.pem");
        let (program, arguments, tls) = match self.kind {
            Kind::Postgres => (
                postgres("postgres")?,
                format!(
                    "-D data -h {address} -p {port} -k {directory} --hba_file={directory}/hba.conf \
                     --fsync=off --shared_buffers=16MB --autovacuum=off --jit=off"
                ),
                format!("--ssl=on --ssl_cert_file={certificate} --ssl_key_file={key}"),
            ),
            Kind::MariaDb => (
                "/usr/sbin/mariadbd".into(),
                format!(
                    "--no-defaults --datadir={directory}/data --tmpdir={directory} --port={port} \
                     --bind-address={address} --socket={directory}/socket --skip-name-resolve \
                     --max-allowed-packet=256M {INNODB}"
                ),
                format!("--ssl-cert={certificate} --ssl-key={key}"),
            ),
            Kind::Redis => (
                "redis-server".into(),
                format!(
                    "--bind {address} --port {port} --unixsocket socket --requirepass {PASSWORD}"
                ),
                format!(
                    "--port 0 --tls-port {port} --tls-cert-file {certificate} --tls-key-file {key} \
                     --tls-auth-clients no"
                ),
            ),
            Kind::Nats | Kind::CoreNats => {
                ("/usr/sbin/nats-server".into(), "-c nats.conf".to_owned(), String::new())
            }
            Kind::Mosquitto => {
                ("/usr/sbin/mosquitto".into(), "-c mosquitto.conf".to_owned(), String::new())
            }
        };
        let tls = if self.setup.tls.is_some() { &tls[..] } else { "" };
        let mut command = self.program(&program, &format!("{arguments} {tls}"));
        if self.kind == Kind::Redis {
            command.args(["--save", ""]);
        }
        Ok(command)
    }

    pub(super) fn client(&self) -> Result<Command> {
        self.client_of("app")
    }

    /// A client that reads its standard input, and connects through the server's Unix socket.
    fn client_of(&self, database: &str) -> Result<Command> {
        let directory = self.path().display();
        let (program, arguments) = match self.kind {
            Kind::Postgres => (
                postgres("psql")?,
                format!(
                    "-XAtq -v ON_ERROR_STOP=1 -h {directory} -p {} {database} postgres",
                    self.port
                ),
            ),
            Kind::MariaDb => (
                "mariadb".into(),
                format!("--no-defaults -NB -u root -S {directory}/socket {database}"),
            ),
            Kind::Redis => (
                "redis-cli".into(),
                format!("-s {directory}/socket --no-auth-warning -a {PASSWORD}"),
            ),
            Kind::CoreNats => anyhow::bail!("Debian has no command-line client of NATS"),
            Kind::Nats => (
                "mosquitto_pub".into(),
                format!("-h {} -p {} -u app -P {PASSWORD} -q 1 -l", self.address(), self.port),
            ),
            Kind::Mosquitto => {
                ("mosquitto_pub".into(), format!("--unix socket -u app -P {PASSWORD} -q 1 -l"))
            }
        };
        let mut command = Command::new(program);
        command.args(arguments.split_whitespace()).current_dir(self.path());
        Ok(command)
    }
}
