//! Renders templated configs and secrets, as Swarm's `golang` driver does.
//!
//! A template reads only what its own task was granted: `env "NAME"`, `secret "TARGET"` and
//! `config "TARGET"`. A config that includes a secret is held like a secret.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use skep_api::{Error, FileTemplates, SecretBytes};
use skep_runtime::{FileData, PlanFile, lock_secret};
use skep_template::Template;

/// The size of all rendered files of one task. Unlike plain files, they are not shared by replicas.
const RENDERED_BYTES_MAX: usize = 4 << 20;

/// Returns `files` with the content of each template replaced by its output.
pub(super) fn render(
    files: &[PlanFile],
    env: &[(String, String)],
    templates: &FileTemplates,
) -> Result<Vec<PlanFile>, Error> {
    let (mut rendered, mut total) = (files.to_vec(), 0);
    for file in rendered.iter_mut().filter(|file| templates.paths.contains(&file.path)) {
        let failed = |reason| Error::invalid(format!("cannot render `{}`: {reason}", file.path));
        let is_secret = Cell::new(matches!(file.data, FileData::Secret(_)));
        let scope = Scope { files, env, is_secret, failure: RefCell::default() };
        file.data = scope.render(&file.data, &templates.context).map_err(failed)?;
        total += bytes(&file.data).len();
        if total > RENDERED_BYTES_MAX {
            let why = format!("a task's rendered templates exceed {RENDERED_BYTES_MAX} bytes");
            return Err(failed(why));
        }
    }
    Ok(rendered)
}

/// The state of one template's functions.
struct Scope<'a> {
    files: &'a [PlanFile],
    env: &'a [(String, String)],
    is_secret: Cell<bool>,
    /// The function that failed, in words that quote nothing.
    failure: RefCell<Option<String>>,
}

impl Scope<'_> {
    fn render(&self, source: &FileData, context: &serde_json::Value) -> Result<FileData, String> {
        let text = str::from_utf8(bytes(source)).map_err(|_| "a template must be UTF-8 text")?;
        let output = Template::parse_file(text, &FileTemplates::FUNCTIONS).and_then(|template| {
            template.render_file(context, &|function, name| self.call(function, name))
        });
        match (output, self.is_secret.get()) {
            (Ok(text), false) => Ok(FileData::Public(Arc::new(text.into_bytes()))),
            (Ok(text), true) => {
                Ok(FileData::Secret(lock_secret(&SecretBytes::new(text.into_bytes()))))
            }
            (Err(error), false) => Err(error.to_string()),
            (Err(_), true) => {
                let failure = self.failure.take().unwrap_or_else(|| "invalid template".to_owned());
                Err(format!("{failure} (details are hidden because they could quote a secret)"))
            }
        }
    }

    fn call(&self, function: &str, name: &str) -> Result<String, String> {
        if function == "env" {
            let variable = self.env.iter().find(|(key, _)| key == name);
            return Ok(variable.map(|(_, value)| value.clone()).unwrap_or_default());
        }
        let wants_secret = function == "secret";
        let path = std::path::Path::new(if wants_secret { "/run/secrets" } else { "/" }).join(name);
        let file = self.files.iter().find(|file| {
            path == file.path && matches!(file.data, FileData::Secret(_)) == wants_secret
        });
        let problem = match file.map(|file| str::from_utf8(bytes(&file.data))) {
            Some(Ok(text)) => {
                self.is_secret.update(|was| was || wants_secret);
                return Ok(text.to_owned());
            }
            Some(Err(_)) => "is not UTF-8 text",
            None => "not found",
        };
        self.failure.replace(Some(format!("{function} target {problem}")));
        Err(format!("{function} target {name} {problem}"))
    }
}

fn bytes(data: &FileData) -> &[u8] {
    match data {
        FileData::Public(bytes) => bytes,
        FileData::Secret(bytes) => bytes.expose(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rendered(template: &str) -> Result<FileData, Error> {
        let file = |path: &str, data| PlanFile { path: path.to_owned(), mode: 0o444, data };
        let files = [
            file("/app.conf", FileData::Public(Arc::new(template.into()))),
            file("/port", FileData::Public(Arc::new("{{80}}".into()))),
            file("/run/secrets/key", FileData::Secret(SecretBytes::new("hunter2".into()))),
        ];
        let context = serde_json::json!({"Task": {"Slot": "2"}});
        let templates = FileTemplates { paths: vec!["/app.conf".to_owned()], context };
        Ok(render(&files, &[("A".to_owned(), "b".to_owned())], &templates)?.remove(0).data)
    }

    #[test]
    fn a_template_reads_its_own_task_and_inherits_secrecy() {
        for (template, text, is_secret) in [
            (r#"{{.Task.Slot}} {{env "A"}}{{env "B"}} {{config "port"}}"#, "2 b {{80}}", false),
            (r#"{{secret "key"}} {{secret "/run/secrets/key"}}"#, "hunter2 hunter2", true),
        ] {
            let data = rendered(template).unwrap();
            assert_eq!(bytes(&data), text.as_bytes());
            assert_eq!(matches!(data, FileData::Secret(_)), is_secret);
        }
    }

    #[test]
    fn errors_name_the_file_and_quote_no_secret() {
        for (template, reason) in [
            (r#"{{secret "other"}}"#, "secret target other not found"),
            (r#"{{config "/run/secrets/key"}}"#, "not found"),
            ("{{.Task.Nope}}", "Nope"),
            (r#"{{config (secret "key")}}"#, "config target not found"),
        ] {
            let message = rendered(template).unwrap_err().message;
            assert!(message.contains("/app.conf") && message.contains(reason), "{message}");
            assert!(!message.contains("hunter2"), "{message}");
        }
    }
}
