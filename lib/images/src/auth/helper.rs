//! Docker's credential helpers: binaries named `docker-credential-NAME` on the `PATH`.

use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use serde::Deserialize;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{Auth, TEXT_MAX, password_of, read_config};
use crate::ImageError;
use crate::name::excerpt;

/// How long a helper may run. It may wait for the user to unlock a keychain.
const HELPER_MAX: Duration = Duration::from_secs(60);
/// What a helper prints if it has no credentials for a registry.
const NOT_FOUND: &str = "credentials not found";

/// The credential helper of one registry. Its methods block.
#[derive(Debug)]
pub struct CredentialHelper {
    pub(super) name: String,
    pub(super) server: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Reply {
    username: String,
    secret: String,
}

impl CredentialHelper {
    /// The helper that a Docker config file names for a registry.
    pub fn configured(file: &Path, registry: &str) -> Result<Option<Self>, ImageError> {
        Ok(read_config(file)?.helper(registry))
    }

    /// Stores credentials.
    pub fn store(&self, user: &str, password: &str) -> Result<(), ImageError> {
        let input = json!({"ServerURL": self.server, "Username": user, "Secret": password});
        self.call("store", &input.to_string()).map(drop)
    }

    /// Erases the credentials. Returns whether there were any.
    pub fn erase(&self) -> Result<bool, ImageError> {
        Ok(self.call("erase", &self.server)?.is_some())
    }

    pub(super) fn get(&self) -> Result<Option<Auth>, ImageError> {
        let Some(output) = self.call("get", &self.server)? else { return Ok(None) };
        let reply: Reply = serde_json::from_str(&output)
            .map_err(|_| self.failed("its output is not JSON with `Username` and `Secret`"))?;
        Ok((!reply.secret.is_empty()).then(|| password_of(reply.username, reply.secret)))
    }

    /// The helper's output, or `None` if it does not know the registry.
    fn call(&self, action: &str, input: &str) -> Result<Option<String>, ImageError> {
        if self.name.contains('/') {
            return Err(self.failed("its name must not contain `/`"));
        }
        // On its own thread, because the caller may or may not be inside a runtime.
        let run = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(async {
                tokio::time::timeout(HELPER_MAX, self.run(action, input)).await?
            })
        };
        let result = std::thread::scope(|scope| scope.spawn(run).join());
        let result = result.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        result.map_err(|error| self.failed(&error.to_string()))
    }

    async fn run(&self, action: &str, input: &str) -> io::Result<Option<String>> {
        let binary = format!("docker-credential-{}", self.name);
        let mut child = tokio::process::Command::new(&binary)
            .arg(action)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| io::Error::other(format!("cannot run `{binary}`: {error}")))?;
        if let Some(mut stdin) = child.stdin.take() {
            // A helper may exit without reading; its status tells the rest.
            let _ = stdin.write_all(input.as_bytes()).await;
        }
        let mut output = String::new();
        if let Some(stdout) = child.stdout.take() {
            stdout.take(TEXT_MAX.0).read_to_string(&mut output).await?;
        }
        match child.wait().await? {
            status if status.success() => Ok(Some(output)),
            _ if output.contains(NOT_FOUND) => Ok(None),
            // Errors are plain text. JSON could hold a secret.
            status if output.contains('{') => Err(io::Error::other(status.to_string())),
            status => Err(io::Error::other(format!("{} ({status})", output.trim()))),
        }
    }

    fn failed(&self, reason: &str) -> ImageError {
        let (name, reason) = (excerpt(&self.name), excerpt(reason));
        ImageError::Credentials(format!("credential helper `{name}` failed: {reason}"))
    }
}
