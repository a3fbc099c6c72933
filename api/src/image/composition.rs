//! The parts from which a service's component is composed.
//!
//! The client composes, and lists the parts in a custom section of the result. Managers compare that
//! list with the service's options, and copy its digests into the spec.

use serde::{Deserialize, Serialize};

use crate::{Digest, Error, Reference, Result, ServiceSpec, excerpt};

/// How many parts one option may list. Each is instantiated for a request.
const LISTED_MAX: usize = 16;
/// The prefix of the service labels that show the parts' digests.
const LABEL_PREFIX: &str = "io.skep.part.";

/// What a part does in its composition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PartRole {
    Main,
    Library,
    Middleware,
}

/// One component in a composed one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComposedPart {
    pub role: PartRole,
    /// As [`ComposedPart::name_of`] returns it.
    pub name: String,
    /// The pinned name, if it is from an image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    pub component: Digest,
}

impl PartRole {
    /// The roles that options list, with those options' names.
    pub const OPTIONS: [(Self, &'static str); 2] =
        [(Self::Library, "libraries"), (Self::Middleware, "middleware")];

    pub fn name(self) -> &'static str {
        match self {
            Self::Main => "main",
            Self::Library => "library",
            Self::Middleware => "middleware",
        }
    }
}

impl ComposedPart {
    /// The custom section that has the parts as JSON.
    pub const SECTION: &'static str = "skep-parts";

    /// Whether an option's entry is a path, and not an image.
    pub fn is_path(entry: &str) -> bool {
        entry.starts_with(['.', '/'])
    }

    /// An entry as it is stored. A path keeps its last name, which is the same in every checkout.
    pub fn name_of(entry: &str) -> String {
        match std::path::Path::new(entry).file_name() {
            Some(name) if Self::is_path(entry) => format!("./{}", name.to_string_lossy()),
            _ => entry.to_owned(),
        }
    }

    /// The entries of an option in its label form.
    pub fn entries(list: &str) -> impl Iterator<Item = &str> {
        list.split(',').map(str::trim).filter(|entry| !entry.is_empty())
    }

    pub(crate) fn names(list: &str) -> Vec<String> {
        Self::entries(list).map(Self::name_of).collect()
    }

    pub fn check_list(list: &str) -> Result<()> {
        let is_image = |it: &str| Reference::parse(it).is_some() && !it.ends_with(".wasm");
        if let Some(bad) = Self::entries(list).find(|it| !Self::is_path(it) && !is_image(it)) {
            return Err(Error::invalid(format!("`{}` is not a path or an image", excerpt(bad)))
                .hint("write a path like `./auth`, or an image like `example.com/auth:1`"));
        }
        match Self::entries(list).count() {
            count if count > LISTED_MAX => {
                Err(Error::invalid(format!("{count} parts are listed; the limit is {LISTED_MAX}")))
            }
            _ => Ok(()),
        }
    }

    /// The parts that the options of `spec` ask for.
    pub fn declared(spec: &ServiceSpec) -> Vec<(PartRole, String)> {
        let options = spec.options();
        let libraries = options.libraries.iter().map(|it| (PartRole::Library, it.clone()));
        let middleware = options.middleware.iter().map(|it| (PartRole::Middleware, it.clone()));
        libraries.chain(middleware).collect()
    }

    /// Whether [`Self::record`] writes this label.
    pub fn is_label(label: &str) -> bool {
        label.starts_with(LABEL_PREFIX)
    }

    /// Adds the digests of its image's `parts` to `spec`, if they are those that it asks for.
    pub fn record(parts: &[Self], spec: &mut ServiceSpec) -> Result<()> {
        let added = parts.iter().filter(|part| part.role != PartRole::Main);
        let has = Vec::from_iter(added.map(|part| (part.role, part.name.clone())));
        let wanted = Self::declared(spec);
        if has != wanted {
            let (name, has, wanted) = (&spec.name, describe(&has), describe(&wanted));
            return Err(Error::invalid(format!(
                "the image of service {name} has {has}, but the service needs {wanted}"
            ))
            .hint("compose it with `skep stack deploy --build` or `skep build --push`"));
        }
        for (index, part) in parts.iter().enumerate() {
            let number = parts[..=index].iter().filter(|it| it.role == part.role).count();
            let key = match part.role {
                PartRole::Main => format!("{LABEL_PREFIX}main"),
                role => format!("{LABEL_PREFIX}{}.{number}", role.name()),
            };
            let built = || format!("{}@{}", part.name, part.component);
            spec.labels.insert(key, part.image.clone().unwrap_or_else(built));
        }
        Ok(())
    }
}

fn describe(parts: &[(PartRole, String)]) -> String {
    let each = parts.iter().map(|(role, name)| format!("{} {}", role.name(), excerpt(name)));
    if parts.is_empty() { "no parts".to_owned() } else { Vec::from_iter(each).join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_format_is_pinned() {
        let digest = Digest([7; 32]);
        let stored = format!(
            r#"[{{"role":"main","name":"build","component":"{digest}"}},{{"role":"middleware","name":"a:1","image":"a:1@{digest}","component":"{digest}"}}]"#
        );
        let parts: Vec<ComposedPart> = serde_json::from_str(&stored).expect("valid");
        assert_eq!(serde_json::to_string(&parts).expect("JSON"), stored);
    }

    #[test]
    fn an_entry_is_a_path_or_an_image() {
        for (entry, name) in [("/a/b/", "./b"), ("../b.wasm", "./b.wasm"), ("a.io/b:1", "a.io/b:1")]
        {
            assert!(ComposedPart::check_list(entry).is_ok(), "{entry}");
            assert_eq!(ComposedPart::name_of(entry), name);
        }
        for bad in ["a.wasm", "A b", r#"[{"build":"./a"}]"#, &"a,".repeat(LISTED_MAX + 1)] {
            assert!(ComposedPart::check_list(bad).is_err(), "{bad}");
        }
    }
}
