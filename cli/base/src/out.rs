//! Standard output: tables as Docker's client aligns them, templates, JSON lines.
//!
//! Only what can be piped on goes here; everything else goes to standard error. Control characters
//! are escaped, except by the `raw` functions and in templates whose output goes to another program.

use std::io::{IsTerminal, Write};

use serde_json::{Map, Value};
use skep_api::{Danger, Note};
use skep_template::Template;

use crate::error::{CliError, CliResult, Errors};
use crate::escape;

/// Writes a line. A reader that has gone away (`| head`) ends the command silently.
pub fn line(text: &str) -> CliResult<()> {
    raw(format!("{}\n", escape::block(text)).as_bytes())
}

/// Writes bytes as they are.
pub fn raw(bytes: &[u8]) -> CliResult<()> {
    let mut out = std::io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => std::process::exit(0),
        other => Ok(other?),
    }
}

/// Writes a line of progress or of a result to standard error. A warning goes through [`warn`].
pub fn note(text: &str) {
    // A failure cannot be reported when standard error is closed.
    let _ = writeln!(std::io::stderr().lock(), "{}", escape::block(text));
}

/// Prints a declared warning.
pub fn warn(warning: Note) {
    note(&warning);
}

/// Stops the command unless the user has accepted each danger. Call it before anything changes.
pub fn stop_at(dangers: impl IntoIterator<Item = Danger>) -> skep_api::Result<()> {
    let accepted = std::env::var(skep_api::variables::SKEP_ACCEPT).unwrap_or_default();
    warnings(&Note::texts(Danger::require_accepted(Vec::from_iter(dangers), &accepted)?));
    Ok(())
}

/// Prints the warnings of a response.
pub fn warnings(warnings: &[String]) {
    for warning in warnings {
        warn(crate::warnings::condition(warning));
    }
}

/// Writes bytes to standard error as they are.
pub fn raw_note(bytes: &[u8]) {
    // A failure cannot be reported when standard error is closed.
    let _ = std::io::stderr().lock().write_all(bytes);
}

/// Makes `call` for each name and prints the names that it succeeds for. Errors come at the end.
pub async fn for_each_name<T>(
    names: &[String],
    call: impl AsyncFn(String) -> Result<T, tonic::Status>,
) -> CliResult<()> {
    let mut errors = Errors::default();
    for name in names {
        match call(name.clone()).await {
            Ok(_) => line(name)?,
            Err(status) => errors.push(status.into()),
        }
    }
    errors.into_result()
}

/// A column: the key in templates, the title in the table.
pub type Column = (&'static str, &'static str);

/// A list: columns of the default table, further keys for templates, and rows of values by key.
pub struct List {
    pub columns: &'static [Column],
    pub further: &'static [Column],
    /// The key that `-q` prints.
    pub quiet_key: &'static str,
    pub rows: Vec<Map<String, Value>>,
}

/// A row from its keys and values.
pub fn row<const N: usize>(fields: [(&str, Value); N]) -> Map<String, Value> {
    fields.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

impl List {
    /// Prints the list according to `--format` and `-q`.
    pub fn print(mut self, format: Option<&str>, quiet: bool) -> CliResult<()> {
        for row in &mut self.rows {
            row.sort_keys();
        }
        match format {
            None | Some("table") if quiet => {
                self.print_lines(&format!("{{{{.{}}}}}", self.quiet_key))
            }
            None | Some("table") => {
                let cells: Vec<&str> = self.columns.iter().map(|(key, _)| *key).collect();
                let header = self.columns.iter().map(|(_, title)| (*title).to_owned()).collect();
                let rows = self
                    .rows
                    .iter()
                    .map(|row| cells.iter().map(|key| text_of(row.get(*key))).collect())
                    .collect();
                raw(table(header, rows).as_bytes())
            }
            Some("yaml") => print_formatted(&self.rows.into(), format),
            Some("json") => self.print_lines("{{json .}}"),
            Some(format) => match format.strip_prefix("table ") {
                Some(template) => self.print_table(template),
                None => self.print_lines(format),
            },
        }
    }

    /// Fails if [`Self::print`] would, without printing.
    pub fn check_format(self, format: &str) -> CliResult<()> {
        let template = parse(format)?;
        self.rows.into_iter().try_for_each(|row| render(&template, &Value::Object(row)).map(drop))
    }

    fn print_lines(&self, source: &str) -> CliResult<()> {
        let template = parse(source)?;
        for row in &self.rows {
            template_line(source, &Value::Object(row.clone()), |row| render(&template, row))?;
        }
        Ok(())
    }

    fn print_table(&self, template: &str) -> CliResult<()> {
        let template = parse(&template.replace("\\t", "\t").replace("\\n", "\n"))?;
        let titles = self.columns.iter().chain(self.further);
        let header: Map<String, Value> =
            titles.map(|(key, title)| ((*key).to_owned(), Value::from(*title))).collect();
        let cells = |value: Value| -> CliResult<Vec<String>> {
            let value = escape::strings(&value, escape::field);
            Ok(render(&template, &value)?.split('\t').map(str::to_owned).collect())
        };
        let rows: CliResult<Vec<_>> =
            self.rows.iter().map(|row| cells(Value::Object(row.clone()))).collect();
        raw(align(cells(Value::Object(header))?, rows?).as_bytes())
    }
}

/// Prints what `render` makes of `value` with the template `source`. A program gets the exact
/// values. A terminal gets them escaped, while the template's own colours still work.
fn template_line(
    source: &str,
    value: &Value,
    render: impl Fn(&Value) -> CliResult<String>,
) -> CliResult<()> {
    let has_colours = ["\x1b", "\\x1b", "\\033"].iter().any(|esc| source.contains(*esc));
    let text = match (std::io::stdout().is_terminal(), has_colours) {
        (false, _) => render(value)?,
        (true, false) => escape::block(&render(value)?),
        (true, true) => render(&escape::strings(value, escape::block))?,
    };
    raw(format!("{text}\n").as_bytes())
}

/// Fails if `format` is a template that does not parse.
pub fn check_template(format: &str) -> CliResult<()> {
    parse(format).map(drop)
}

/// Prints one value as [`formatted`] renders it.
pub fn print_formatted(value: &Value, format: Option<&str>) -> CliResult<()> {
    template_line(format.unwrap_or_default(), value, |value| formatted(value, format))
}

/// The text at the JSON pointer `path`, or an empty string if there is none.
pub fn text(value: &Value, path: &str) -> String {
    text_of(value.pointer(path))
}

fn text_of(value: Option<&Value>) -> String {
    match value {
        None | Some(Value::Null) => String::new(),
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
    }
}

fn parse(template: &str) -> CliResult<Template> {
    Template::parse(template).map_err(|error| {
        CliError::new(error.to_string())
            .hint("`--format` takes a Go template, such as '{{.ID}} {{.Name}}', `json` or `yaml`")
    })
}

fn render(template: &Template, value: &Value) -> CliResult<String> {
    template.render_strict(value, "row").map_err(|error| CliError::new(error.to_string()))
}

/// Renders one value by a template, or as Docker's indented JSON without one. A field that is not
/// there prints as `<no value>`: which fields an object has depends on what was set.
pub fn formatted(value: &Value, format: Option<&str>) -> CliResult<String> {
    let template = match format {
        None => return Ok(indented(value)),
        Some("yaml") => return yaml(value),
        Some("json") => "{{json .}}",
        Some(template) => template,
    };
    parse(template)?
        .render(value)
        .map_err(|error| CliError::new(format!("template parsing error: {error}")))
}

/// One YAML document without its final newline. The `---` separates the documents of a stream.
fn yaml(value: &Value) -> CliResult<String> {
    let text = serde_yaml::to_string(value)
        .map_err(|error| CliError::new(format!("cannot format YAML: {error}")))?;
    Ok(format!("---\n{}", text.strip_suffix('\n').unwrap_or(&text)))
}

/// JSON as Docker's `inspect` indents it: by four.
pub fn indented(value: &Value) -> String {
    let mut text = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
    let mut serializer = serde_json::Serializer::with_formatter(&mut text, formatter);
    // Writing to memory can't fail, and serde_json writes UTF-8.
    let _ = serde::Serialize::serialize(value, &mut serializer);
    String::from_utf8_lossy(&text).into_owned()
}

/// A table of escaped cells.
pub fn table(header: Vec<String>, mut rows: Vec<Vec<String>>) -> String {
    for cell in rows.iter_mut().flatten() {
        *cell = escape::field(cell);
    }
    align(header, rows)
}

/// Aligns cells as Go's tabwriter does for Docker: a column is as wide as its widest cell and three
/// blanks more, at least ten; the last cell of a row is not filled up.
fn align(header: Vec<String>, rows: Vec<Vec<String>>) -> String {
    const PADDING: usize = 3;
    const WIDTH_MIN: usize = 10;
    let mut lines = vec![header];
    lines.extend(rows);
    let columns = lines.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| {
        let cells = lines.iter().filter_map(|line| line.get(column));
        let widest = cells.map(|cell| cell.chars().count()).max().unwrap_or(0);
        (widest + PADDING).max(WIDTH_MIN)
    };
    let widths: Vec<usize> = (0..columns).map(width).collect();
    let mut text = String::new();
    for line in &lines {
        for (column, cell) in line.iter().enumerate() {
            text.push_str(cell);
            if column + 1 < line.len() {
                let fill = widths[column] - cell.chars().count();
                text.extend(std::iter::repeat_n(' ', fill));
            }
        }
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_aligned_as_dockers() {
        let cells = |line: &[&str]| line.iter().map(|c| (*c).to_owned()).collect::<Vec<_>>();
        let empty = table(cells(&["ID", "NAME", "MODE", "REPLICAS", "IMAGE", "PORTS"]), vec![]);
        assert_eq!(empty, "ID        NAME      MODE      REPLICAS   IMAGE     PORTS\n");
        let full = table(
            cells(&["NAME", "SERVICES"]),
            vec![cells(&["a-longer-name", "4"]), cells(&["demo", "12"])],
        );
        assert_eq!(full, "NAME            SERVICES\na-longer-name   4\ndemo            12\n");
    }

    #[test]
    fn yaml_preserves_values_and_their_types() {
        let value = serde_json::json!([{"a": 1, "b": ["007", "true", "x: y", null], "c": "z\n\n"}]);
        let text = formatted(&value, Some("yaml")).unwrap() + "\n";
        assert!(text.starts_with("---\n- a: 1\n"), "{text}");
        assert_eq!(serde_yaml::from_str::<Value>(&text).unwrap(), value);
    }

    #[test]
    fn inspect_is_indented_by_four() {
        let value = serde_json::json!([{"ID": "x", "Labels": {}}]);
        assert_eq!(
            indented(&value),
            "[\n    {\n        \"ID\": \"x\",\n        \"Labels\": {}\n    }\n]"
        );
    }
}
