//! Renders templated configs and secrets, as Swarm's `golang` driver does.
//!
//! A template reads only what its own task was granted: `env "NAME"`, `secret "TARGET"` and
//! `config "TARGET"`. A config that includes a secret is held like a secret.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;

use skep_api::{Error, FileTemplates, SecretBytes};
use skep_runtime::{FileData, PlanFile, TemplateInputs, lock_secret};
use skep_template::Template;

use super::plan::Files;

/// The size of all rendered files of one task. Unlike plain files, they are not shared by replicas.
const RENDERED_BYTES_MAX: usize = 4 << 20;
/// How many distinct values a task's templates read, summed over the templates. Each is recorded.
const INPUTS_MAX: usize = 100_000;

/// Returns `files` with the content of each template replaced by its output.
pub(super) fn render(
    files: &[PlanFile],
    env: &[(String, String)],
    templates: &FileTemplates,
) -> Result<Files, Error> {
    let mut rendered = files.to_vec();
    let mut template_inputs = BTreeMap::new();
    let mut total = 0;
    let mut inputs_total = 0;
    let all = rendered.iter_mut().enumerate();
    for (index, file) in all.filter(|(_, file)| templates.paths.contains(&file.path)) {
        let failed = |reason| Error::invalid(format!("cannot render `{}`: {reason}", file.path));
        let is_secret = Cell::new(matches!(file.data, FileData::Secret(_)));
        let scope = Scope {
            files,
            env,
            is_secret,
            inputs: RefCell::default(),
            failure: RefCell::default(),
        };
        file.data = scope.render(&file.data, &templates.context).map_err(failed)?;
        total += bytes(&file.data).len();
        if total > RENDERED_BYTES_MAX {
            let why = format!("a task's rendered templates exceed {RENDERED_BYTES_MAX} bytes");
            return Err(failed(why));
        }
        let inputs = scope.inputs.into_inner();
        inputs_total += inputs.files.len() + inputs.env.len();
        if inputs_total > INPUTS_MAX {
            return Err(failed(format!("a task's templates read more than {INPUTS_MAX} values")));
        }
        template_inputs.insert(index, inputs);
    }
    Ok(Files { files: rendered, template_inputs })
}

/// The state of one template's functions.
struct Scope<'a> {
    files: &'a [PlanFile],
    env: &'a [(String, String)],
    is_secret: Cell<bool>,
    inputs: RefCell<TemplateInputs>,
    /// The function that failed, in words that quote nothing.
    failure: RefCell<Option<String>>,
}

impl Scope<'_> {
    fn render(&self, source: &FileData, context: &serde_json::Value) -> Result<FileData, String> {
        let text = str::from_utf8(bytes(source)).map_err(|_| "a template must be UTF-8 text")?;
        let output = Template::parse_file(text, &FileTemplates::FUNCTIONS).and_then(|template| {
            template.render_file(context, &|function, name| self.call(text, function, name))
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

    fn call(&self, template: &str, function: &str, name: &str) -> Result<String, String> {
        if function == "env" {
            let index = self.env.iter().position(|(key, _)| key == name);
            self.inputs.borrow_mut().env.extend(index);
            return Ok(index.map(|index| self.env[index].1.clone()).unwrap_or_default());
        }
        let wants_secret = function == "secret";
        let path = std::path::Path::new(if wants_secret { "/run/secrets" } else { "/" }).join(name);
        let index = self.files.iter().position(|file| {
            path == file.path && matches!(file.data, FileData::Secret(_)) == wants_secret
        });
        self.inputs.borrow_mut().files.extend(index);
        let problem = match index.map(|index| str::from_utf8(bytes(&self.files[index].data))) {
            Some(Ok(text)) => {
                self.is_secret.update(|was| was || wants_secret);
                return Ok(text.to_owned());
            }
            Some(Err(_)) => "is not UTF-8 text",
            None => "not found",
        };
        let failure = format!("{function} target {problem}");
        self.failure.replace(Some(failure.clone()));
        // A computed name may be the value of a variable.
        Err(if template.contains(name) {
            format!("{function} target {name} {problem}")
        } else {
            failure
        })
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
        Ok(render_first(template)?.files.remove(0).data)
    }

    fn render_first(template: &str) -> Result<Files, Error> {
        let file = |path: &str, data| PlanFile { path: path.to_owned(), mode: 0o444, data };
        let files = [
            file("/app.conf", FileData::Public(Arc::new(template.into()))),
            file("/port", FileData::Public(Arc::new("{{80}}".into()))),
            file("/run/secrets/key", FileData::Secret(SecretBytes::new("hunter2".into()))),
        ];
        let context = serde_json::json!({"Task": {"Slot": "2"}});
        let templates = FileTemplates { paths: vec!["/app.conf".to_owned()], context };
        let env = [("A", "b"), ("PASSWORD", "hunter2")];
        render(&files, &env.map(|(name, value)| (name.to_owned(), value.to_owned())), &templates)
    }

    #[test]
    fn the_values_that_a_template_reads_are_recorded() {
        let template =
            r#"{{secret "key"}}{{env "A"}}{{env "B"}}{{if false}}{{config "port"}}{{end}}"#;
        let mut expected = TemplateInputs::default();
        expected.files.insert(2);
        expected.env.insert(0);
        assert_eq!(
            render_first(template).unwrap().template_inputs,
            BTreeMap::from([(0, expected)])
        );
    }

    #[test]
    fn the_recorded_inputs_are_bounded() {
        let env: Vec<_> = (0..400).map(|n| (n.to_string(), String::new())).collect();
        let text: String = env.iter().map(|(name, _)| format!("{{{{env {name:?}}}}}")).collect();
        let data = FileData::Public(Arc::new(text.into_bytes()));
        let paths: Vec<_> = (0..=INPUTS_MAX / env.len()).map(|n| format!("/{n}")).collect();
        let file = |path: &String| PlanFile { path: path.clone(), mode: 0o444, data: data.clone() };
        let files: Vec<_> = paths.iter().map(file).collect();
        let templates = FileTemplates { paths, context: serde_json::Value::Null };
        let error = render(&files, &env, &templates).unwrap_err();
        assert!(error.message.contains("read more than 100000 values"), "{error}");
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
            (r#"{{secret (env "PASSWORD")}}"#, "secret target not found"),
            (r#"{{range env "PASSWORD"}}{{end}}"#, "can't iterate over a string"),
        ] {
            let message = rendered(template).unwrap_err().message;
            assert!(message.contains("/app.conf") && message.contains(reason), "{message}");
            assert!(!message.contains("hunter2"), "{message}");
        }
    }
}
