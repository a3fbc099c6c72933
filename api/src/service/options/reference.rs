//! The reference page and the JSON Schema, generated from the option table.

use serde_json::{Map, Value, json};

use super::declaration::{Kind, OptionChange, ServiceOption};

const INTRODUCTION: &str = "\
<!-- Generated from api/src/service/options/table.rs by `cargo xtask fix`. -->
# Service options

Set Skep's own options under a service's `x-skep` key, or as service labels named `skep.OPTION`
(`deploy.labels`, `--label`, `--label-add`). `x-skep` wins over a label. An unknown option or an invalid
value is refused.

Docker's client does not send `x-` keys, so use labels in files that you also
[deploy with it](docker-compatibility.md#skep-options).

For completion and validation in an editor, copy [x-skep.schema.json](../x-skep.schema.json) next to the
compose file and add this first line:

```yaml
# yaml-language-server: $schema=x-skep.schema.json
```
";

impl ServiceOption {
    /// The reference of all options, in Markdown.
    pub fn reference_page() -> String {
        INTRODUCTION.to_owned() + &Self::ALL.iter().map(Self::section).collect::<String>()
    }

    /// A JSON Schema for compose files that describes `x-skep` and allows everything else.
    pub fn json_schema() -> Value {
        let options: Map<String, Value> =
            Self::ALL.iter().map(|option| (option.name.to_owned(), option.schema())).collect();
        json!({
            "$schema": "http://json-schema.org/draft-07/schema#",
            "title": "Skep's service options in a compose file",
            "type": "object",
            "properties": {
                "services": {"additionalProperties": {"properties": {
                    "x-skep": {"$ref": "#/definitions/x-skep"},
                }}},
                "x-skep": {"properties": {"expires": {
                    "description": "Remove the stack after a duration or at a time, or `never`.",
                    "type": ["string", "null"],
                }}},
            },
            "definitions": {
                "variable": {"type": "string", "pattern": "\\$[{A-Za-z_]"},
                "x-skep": {
                    "type": ["object", "null"],
                    "additionalProperties": false,
                    "properties": options,
                },
            },
        })
    }

    fn section(&self) -> String {
        let Self { name, example, .. } = self;
        // The table's links start in `docs/`, where the schema is.
        let help = self.help.replace("](", "](../");
        let default = self.default.map_or("not set".to_owned(), |value| format!("`{value}`"));
        let change = match self.change {
            OptionChange::Live => "applies live",
            OptionChange::ReplacesTasks => "replaces tasks",
        };
        format!(
            "\n## `{name}`\n\n{help}\n\n- Type: {}\n- Default: {default}\n- A change {change}.\n\
             - Compose: `x-skep: {{{name}: {example}}}`\n- Label: `{}={}`\n",
            self.kind.describe(),
            self.label(),
            self.example_label_value(),
        )
    }

    fn schema(&self) -> Value {
        let parse = |text| serde_json::from_str::<Value>(text).expect("the table holds JSON");
        let value = match self.kind {
            Kind::Flag => json!({"enum": [true, false, "true", "false"]}),
            Kind::Duration => json!({
                "type": ["string", "integer"], "minimum": 0, "maximum": 0,
                "pattern": "^(0|([0-9]*\\.?[0-9]+(ns|us|µs|ms|s|m|h))+)$",
            }),
            Kind::Integer { min, max } => {
                let mut schema =
                    json!({"type": ["integer", "string"], "pattern": "^[0-9]+$", "minimum": min});
                if let Some(max) = max {
                    schema["maximum"] = max.into();
                }
                schema
            }
            Kind::Choice(choices) => {
                let flags = choices.iter().filter_map(|it| it.parse().ok()).map(Value::Bool);
                json!({"enum": Vec::from_iter(flags.chain(choices.iter().map(|it| json!(it))))})
            }
            Kind::List(_) => json!({"type": ["array", "string"], "items": {"type": "string"}}),
            Kind::MixedList { item, .. } => {
                json!({"type": ["array", "string"], "items": parse(item)})
            }
            Kind::Mapping { schema, .. } => {
                let mut schema = parse(schema);
                if schema.get("type").is_none() {
                    schema["type"] = json!(["object", "string"]);
                }
                schema
            }
        };
        let mut schema = json!({
            "description": self.help,
            "examples": [parse(self.example)],
            "anyOf": [value, {"$ref": "#/definitions/variable"}],
        });
        if let Some(default) = self.default {
            schema["default"] = serde_json::from_str(default).unwrap_or_else(|_| default.into());
        }
        schema
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect_file;

    use super::*;

    #[test]
    fn the_generated_files_match_the_table() {
        expect_file!["../../../../docs/reference/service-options.md"]
            .assert_eq(&ServiceOption::reference_page());
        expect_file!["../../../../docs/x-skep.schema.json"]
            .assert_eq(&format!("{:#}\n", ServiceOption::json_schema()));
    }
}
