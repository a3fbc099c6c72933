//! Checks passwords that it reads from files, as database images do: the variable `NAME_FILE` names
//! a file with the value, which keeps it out of the variable `NAME`.
//!
//! It is not a database. It only responds to `login root PASSWORD` and `login user PASSWORD` with
//! `ok` or `error`.

use std::io;
use std::process::ExitCode;

use lines::{Server, Service};

const PORT: u16 = 3306;

fn main() -> ExitCode {
    match serve() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn serve() -> Result<(), String> {
    let variable = |name: &str| std::env::var(name).ok();
    let read = |path: &str| std::fs::read_to_string(path);
    let logins = Logins {
        root: setting("ROOT_PASSWORD", variable, read)?,
        user: setting("PASSWORD", variable, read)?,
    };
    let server = Server::listen(PORT, logins).map_err(|error| format!("port {PORT}: {error}"))?;
    println!("both passwords are set; listening on port {PORT}");
    server.run().map_err(|error| error.to_string())
}

/// The setting `NAME`, or the content of the file that `NAME_FILE` names. One of them is required.
fn setting(
    name: &str,
    variable: impl Fn(&str) -> Option<String>,
    read: impl Fn(&str) -> io::Result<String>,
) -> Result<String, String> {
    let value = match (variable(name), variable(&format!("{name}_FILE"))) {
        (Some(value), None) => value,
        // Editors and `echo` end a file with a line feed, which is not part of the password.
        (None, Some(path)) => read(&path)
            .map(|text| text.trim_end_matches(['\r', '\n']).to_owned())
            .map_err(|error| format!("{name}_FILE: {path}: {error}"))?,
        (Some(_), Some(_)) => return Err(format!("set {name} or {name}_FILE, not both")),
        (None, None) => return Err(format!("neither {name} nor {name}_FILE is set")),
    };
    if value.is_empty() { Err(format!("{name} is empty")) } else { Ok(value) }
}

struct Logins {
    root: String,
    user: String,
}

impl Service for Logins {
    type Client = ();

    fn answer(&mut self, line: &str, (): &mut ()) -> io::Result<String> {
        let mut words = line.splitn(3, ' ');
        let (command, name) = (words.next(), words.next().unwrap_or_default());
        let said = words.next().unwrap_or_default();
        let password = match (command, name) {
            (Some("login"), "root") => &self.root,
            (Some("login"), "user") => &self.user,
            _ => return Ok("error bad request, use: login root|user PASSWORD\n".to_owned()),
        };
        let right = lines::same(said, password);
        Ok(if right { format!("ok {name}\n") } else { "error auth wrong password\n".to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_comes_from_its_variable_or_its_file() {
        let find = |variables: &[(&str, &str)]| {
            let variable = |name: &str| {
                variables.iter().find(|(n, _)| *n == name).map(|(_, value)| (*value).to_owned())
            };
            let read = |path: &str| match path {
                "/run/secrets/p" => Ok("honey\n".to_owned()),
                _ => Err(io::ErrorKind::NotFound.into()),
            };
            setting("P", variable, read)
        };
        assert_eq!(find(&[("P", "milk")]).as_deref(), Ok("milk"));
        assert_eq!(find(&[("P_FILE", "/run/secrets/p")]).as_deref(), Ok("honey"));
        for bad in [&[][..], &[("P", "")], &[("P_FILE", "/x")], &[("P", "a"), ("P_FILE", "b")]] {
            assert!(find(bad).is_err(), "{bad:?}");
        }
    }
}
