//! The template driver of a config or secret.

use std::collections::BTreeMap;

use skep_api::{Error, FileTemplates, Result, TEMPLATE_DRIVER_LABEL};
use skep_template::{Template, TemplateError};

type Labels = BTreeMap<String, String>;

/// The content of a new object.
pub(super) enum Content<'a> {
    Config(&'a [u8]),
    Secret(&'a [u8]),
}

/// Refuses an unknown driver and invalid syntax.
pub(super) fn check_new(labels: &Labels, name: &str, content: Content<'_>) -> Result<()> {
    let Some(driver) = labels.get(TEMPLATE_DRIVER_LABEL) else { return Ok(()) };
    if driver != "golang" {
        return Err(Error::invalid(format!("template driver must be `golang`, got `{driver}`")));
    }
    check_syntax(&content)
        .map_err(|why| Error::invalid(format!("`{name}` is not a valid template: {why}")))
}

/// Refuses a change of driver: it would change the content that running tasks were given.
pub(super) fn check_unchanged(old: &Labels, new: &Labels) -> Result<()> {
    if old.get(TEMPLATE_DRIVER_LABEL) == new.get(TEMPLATE_DRIVER_LABEL) {
        return Ok(());
    }
    Err(Error::invalid("only updates to Labels are allowed")
        .hint("the template driver cannot change; create an object with another name"))
}

fn check_syntax(content: &Content<'_>) -> std::result::Result<(), String> {
    let (Content::Config(bytes) | Content::Secret(bytes)) = content;
    let text = str::from_utf8(bytes).map_err(|_| "it is not UTF-8 text")?;
    match (Template::parse_file(text, &FileTemplates::FUNCTIONS), content) {
        (Ok(_), _) => Ok(()),
        (Err(error), Content::Config(_)) => Err(error.to_string()),
        // The parser's message could quote the secret.
        (Err(TemplateError::Parse { line, .. }), _) => Err(format!("syntax error in line {line}")),
        (Err(_), _) => Err("syntax error".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_template_is_refused_without_quoting_a_secret() {
        let check = |driver: &str, content| {
            let labels = [(TEMPLATE_DRIVER_LABEL.to_owned(), driver.to_owned())].into();
            check_new(&labels, "conf", content).map_err(|error| error.message)
        };
        assert_eq!(check("golang", Content::Config(br#"{{secret "key"}}"#)), Ok(()));
        assert!(check("jinja", Content::Config(b"x")).unwrap_err().contains("must be `golang`"));
        assert!(check("golang", Content::Config(b"{{nope}}")).unwrap_err().contains("nope"));
        assert_eq!(
            check("golang", Content::Secret(b"\n{{hunter2}}")).unwrap_err(),
            "`conf` is not a valid template: syntax error in line 2"
        );
    }
}
