//! `skep new`: creates a project from the templates in `cli/templates`, which the binary embeds.

use std::io;
use std::path::Path;

use crate::args::{self, Language, StarterKind};
use crate::error::{CliError, CliResult};
use crate::out;

/// Leaves room for suffixes such as `_default` within the 63 characters of an object name.
const NAME_LENGTH_MAX: usize = 48;

/// A path in the project and its content. `{{name}}` stands for the project's name.
type Template = (&'static str, &'static str);

const COMPOSE: Template = ("compose.yaml", include_str!("../templates/compose.yaml"));
const CARGO_IGNORE: Template = (".gitignore", "/target\n");
const CARGO_CONFIG: Template =
    (".cargo/config.toml", include_str!("../templates/rust/config.toml"));
const RUST: &[Template] = &[
    COMPOSE,
    CARGO_IGNORE,
    CARGO_CONFIG,
    ("Cargo.toml", include_str!("../templates/rust/Cargo.toml.in")),
    ("src/lib.rs", include_str!("../templates/rust/lib.rs")),
];
const RUST_SPIN: &[Template] = &[
    COMPOSE,
    CARGO_IGNORE,
    CARGO_CONFIG,
    ("Cargo.toml", include_str!("../templates/rust-spin/Cargo.toml.in")),
    ("src/lib.rs", include_str!("../templates/rust-spin/lib.rs")),
];
const PYTHON_IGNORE: Template = (".gitignore", "/.venv\n__pycache__\n");
const REQUIREMENTS: Template =
    ("requirements.txt", "# The packages that the app imports, one on each line.\n");
const PYTHON: &[Template] =
    &[COMPOSE, PYTHON_IGNORE, REQUIREMENTS, ("app.py", include_str!("../templates/python/app.py"))];
const NPM_IGNORE: Template = (".gitignore", "/node_modules\n");
const PACKAGE: Template = ("package.json", include_str!("../templates/js/package.json.in"));
const JAVASCRIPT: &[Template] =
    &[COMPOSE, NPM_IGNORE, PACKAGE, ("app.js", include_str!("../templates/js/app.js"))];

const WSGI_STARTER_COMPOSE: Template = (
    "compose.yaml",
    concat!(
        include_str!("../templates/starters/compose.yaml"),
        "      workers: 4  # so that pages load while others wait for a slow API\n"
    ),
);

macro_rules! starter_file {
    ($name:literal) => {
        ($name, include_str!(concat!("../templates/starters/", $name)))
    };
}

pub(crate) fn run(args: &args::New) -> CliResult<()> {
    let directory = args.name.display();
    if let Some(kind) = args.starter {
        create(&args.name, &starter(kind))?;
        return out::line(&format!(
            "Created {directory}. To give each visitor a copy, run:\n  \
             skep invite create --starter {directory}"
        ));
    }
    let add_target = format!("  {}\n", skep_build::INSTALL_RUST_TARGET);
    let (templates, setup) = match args.lang {
        Language::Rust => (RUST, add_target),
        Language::RustSpin => (RUST_SPIN, add_target),
        Language::Python => (PYTHON, String::new()),
        Language::Js => (JAVASCRIPT, String::new()),
    };
    create(&args.name, templates)?;
    out::line(&format!("Created {directory}. In that directory, run:\n{setup}  skep up --watch"))
}

/// A starter has a route and no published port, which would bypass the route's password.
fn starter(kind: StarterKind) -> Vec<Template> {
    let page = starter_file!("page.html");
    let compose = starter_file!("compose.yaml");
    let mut files = match kind {
        StarterKind::Python => {
            vec![starter_file!("app.py"), page, PYTHON_IGNORE, REQUIREMENTS, WSGI_STARTER_COMPOSE]
        }
        StarterKind::Js => vec![starter_file!("app.js"), page, NPM_IGNORE, PACKAGE, compose],
        StarterKind::Static => vec![starter_file!("index.html"), compose],
    };
    files.push(starter_file!("style.css"));
    files
}

fn create(directory: &Path, templates: &[Template]) -> CliResult<()> {
    let absolute = std::path::absolute(directory)?;
    let name = absolute.file_name().unwrap_or_default().to_string_lossy();
    if !is_name(&name) {
        return Err(CliError::new(format!("invalid project name {name:?}")).hint(format!(
            "use up to {NAME_LENGTH_MAX} lowercase letters and digits, starting with a letter, with \
             `-` or `_` between words: `my-app`"
        )));
    }
    let mut existing = directory.read_dir().into_iter().flatten().flatten();
    if existing.any(|entry| entry.file_name() != ".git") {
        return Err(CliError::new(format!(
            "{} already exists and is not empty",
            directory.display()
        ))
        .hint("choose another name"));
    }
    for (file, content) in templates {
        let path = directory.join(file);
        let failed = |error: io::Error| CliError::io("create", &path, &error);
        skep_durable::create_directories(&path.with_file_name("")).map_err(failed)?;
        let content = content.replace("{{name}}", &name);
        skep_durable::replace(&path, content.as_bytes(), skep_durable::SHARED).map_err(failed)?;
    }
    Ok(())
}

/// Whether `name` is valid for a Cargo package, an npm package, an image and a stack.
fn is_name(name: &str) -> bool {
    let is_word =
        |word: &str| !word.is_empty() && word.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9'));
    name.len() <= NAME_LENGTH_MAX
        && name.starts_with(|c: char| c.is_ascii_lowercase())
        && name.split(['-', '_']).all(is_word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_project_needs_a_valid_name_and_an_empty_directory() {
        let parent = tempfile::tempdir().unwrap();
        for name in ["My", "1st", "a b", "a-", "a\"", "é", "..", &"a".repeat(49)] {
            let error = create(&parent.path().join(name), RUST).unwrap_err();
            assert!(error.message.starts_with("invalid project name"), "{name}");
        }
        assert_eq!(parent.path().read_dir().unwrap().count(), 0);
        let project = parent.path().join("apps/my-app_2");
        create(&project, RUST).unwrap();
        assert!(
            std::fs::read_to_string(project.join("Cargo.toml")).unwrap().contains("\"my-app_2\"")
        );
        assert!(create(&project, PYTHON).unwrap_err().message.contains("not empty"));
        assert!(!project.join("app.py").exists());
    }
}
