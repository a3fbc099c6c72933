//! Flask's instance directory, where an app keeps its database and its private settings.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::entry::{detect, names};
use crate::toolchain::is_generated;

/// An app that uses the directory mentions one of these.
const WORDS: [&str; 3] = ["flask_sqlalchemy", "instance_path", "instance_relative_config"];
const SETTINGS: [&str; 9] = ["cfg", "ini", "json", "key", "pem", "py", "toml", "yaml", "yml"];
/// Reaches `src/shop/models/base.py`.
const DEPTH_MAX: usize = 4;

/// Gives the service `web` of a generated compose file a volume there, if its app needs one.
pub(crate) fn add_instance_volume(project: &Path, compose: &mut Value) {
    let Some(directory) = directory(project) else { return };
    compose["volumes"] = json!({ "instance": {} });
    compose["services"]["web"]["volumes"] = json!([format!("instance:/app/{directory}")]);
    // The volume would hide these, and the app would run with its default secret key.
    let mut secrets = Vec::new();
    for name in names(&project.join(directory)) {
        let file = format!("{directory}/{name}");
        let has_content =
            project.join(&file).metadata().is_ok_and(|it| it.is_file() && it.len() > 0);
        if has_content && name.rsplit_once('.').is_some_and(|(_, end)| SETTINGS.contains(&end)) {
            let (source, file) =
                (format!("instance-{}", secrets.len() + 1), file.replace('$', "$$"));
            compose["secrets"][&source] = json!({ "file": file });
            secrets.push(json!({ "source": source, "target": format!("/app/{file}") }));
        }
    }
    if !secrets.is_empty() {
        compose["services"]["web"]["secrets"] = secrets.into();
    }
}

fn directory(project: &Path) -> Option<&'static str> {
    let entry = detect(project, None).ok()??.file(project).unwrap_or_default();
    let mut walk = ignore::WalkBuilder::new(project);
    walk.parents(false).max_depth(Some(DEPTH_MAX)).filter_entry(|it| !is_generated(it.path()));
    let files = walk.build().flatten().map(ignore::DirEntry::into_path);
    files
        .filter(|file| file.extension().is_some_and(|end| end == "py"))
        .filter_map(|file| fs::read_to_string(file).ok())
        .any(|text| text.contains("flask") && WORDS.iter().any(|word| text.contains(word)))
        .then_some(if entry.starts_with("src/") { "src/instance" } else { "instance" })
}

#[cfg(test)]
mod tests {
    use super::super::write;
    use super::*;

    #[test]
    fn an_app_that_uses_the_directory_gets_a_volume_and_keeps_its_settings() {
        let project = tempfile::tempdir().unwrap();
        let service_after = |name: &str, text: &str| {
            write(&project.path().join(name), text).unwrap();
            let mut compose = json!({});
            add_instance_volume(project.path(), &mut compose);
            compose["services"]["web"].take()
        };
        assert!(service_after("app.py", "app = flask.Flask()").is_null());
        let volume = json!({ "volumes": ["instance:/app/instance"] });
        assert_eq!(service_after("db.py", "flask.current_app.instance_path"), volume);
        assert_eq!(service_after("instance/app.sqlite", "rows"), volume);
        let service = service_after("instance/config.py", "SECRET_KEY = 'a'");
        assert_eq!(service["secrets"][0]["target"], "/app/instance/config.py");
    }
}
