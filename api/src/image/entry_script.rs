//! A script that runs in a task's shell before the task's server starts.

use serde::{Deserialize, Serialize};

use crate::variables::SKEP_ENTRY_SCRIPT;
use crate::{Error, Result};

/// The value of [`SKEP_ENTRY_SCRIPT`], as JSON. Images and specs store it, so give new fields a default.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct EntryScript {
    /// The shell's arguments.
    pub command: Vec<String>,
    /// Where it starts; empty for the task's directory.
    pub directory: String,
    /// The first words of each command that stands for the server. Without any, the shell is the
    /// task's main program.
    pub server: Vec<Vec<String>>,
    /// The first words of each command that the shell skips.
    pub skipped: Vec<Vec<String>>,
    /// It runs only in a task with these arguments after the program's name, and so not before a
    /// migration or a user's command.
    pub task_command: Vec<String>,
}

impl EntryScript {
    /// The script of a task with these variables and arguments.
    pub fn of_task(env: &[(String, String)], args: &[String]) -> Result<Option<Self>> {
        let value = env.iter().rfind(|(name, _)| name == SKEP_ENTRY_SCRIPT);
        let Some((_, json)) = value.filter(|(_, json)| !json.is_empty()) else { return Ok(None) };
        let invalid = |reason: String| {
            Error::invalid(format!("the variable {SKEP_ENTRY_SCRIPT} is invalid: {reason}"))
                .hint("build the service again, or remove the variable")
        };
        let script: Self = serde_json::from_str(json).map_err(|it| invalid(it.to_string()))?;
        if script.command.is_empty() {
            return Err(invalid("it has no `command`".to_owned()));
        }
        Ok((args.get(1..).unwrap_or_default() == script.task_command).then_some(script))
    }

    pub fn encode(&self) -> String {
        serde_json::to_string(self).expect("it has no map")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JSON: &str = r#"{"command":["sh","a.sh"],"directory":"/app","server":[["gunicorn"]],"skipped":[["psql"]],"task_command":[]}"#;

    fn of_task(json: &str, args: &[&str]) -> Result<Option<EntryScript>> {
        let args = Vec::from_iter(args.iter().map(|word| (*word).to_owned()));
        EntryScript::of_task(&[(SKEP_ENTRY_SCRIPT.to_owned(), json.to_owned())], &args)
    }

    #[test]
    fn it_runs_only_before_its_own_command_and_its_json_is_stable() {
        assert_eq!(of_task(JSON, &["web"]).unwrap().unwrap().encode(), JSON);
        assert_eq!(of_task(JSON, &["web", "migrate.py"]), Ok(None));
        assert_eq!(of_task("", &["web"]), Ok(None));
        for json in ["start.sh", "{}"] {
            assert!(of_task(json, &["web"]).unwrap_err().message.contains(SKEP_ENTRY_SCRIPT));
        }
    }
}
