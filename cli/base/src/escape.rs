//! Escaping of control characters, so that one user's text cannot drive another user's terminal.
//!
//! The escapes are those of JSON, so escaped JSON still decodes to the same value.

use serde_json::Value;

/// Escapes a value that must stay on its line and in its column.
pub fn field(text: &str) -> String {
    except(text, &[])
}

/// Escapes text whose line feeds and tabs are its layout.
pub fn block(text: &str) -> String {
    except(text, &['\n', '\t'])
}

/// Applies `escape` to every key and string of `value`.
pub fn strings(value: &Value, escape: fn(&str) -> String) -> Value {
    match value {
        Value::String(text) => escape(text).into(),
        Value::Array(items) => items.iter().map(|item| strings(item, escape)).collect(),
        Value::Object(map) => {
            map.iter().map(|(key, item)| (escape(key), strings(item, escape))).collect()
        }
        other => other.clone(),
    }
}

/// Removes the sequences that set colours and styles.
pub fn without_colours(text: &str) -> String {
    let mut parts = text.split("\x1b[");
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let rest = part.trim_start_matches(|it: char| it.is_ascii_digit() || it == ';');
        plain.push_str(rest.strip_prefix('m').unwrap_or(part));
    }
    plain
}

fn except(text: &str, kept: &[char]) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            _ if !is_control(c) || kept.contains(&c) => escaped.push(c),
            '\n' => escaped.push_str("\\n"),
            '\r' => escaped.push_str("\\r"),
            '\t' => escaped.push_str("\\t"),
            _ => escaped.push_str(&format!("\\u{:04x}", u32::from(c))),
        }
    }
    escaped
}

/// C0 and C1 controls, Unicode's line separators, and the overrides of text direction.
fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn control_characters_become_visible_and_other_text_stays() {
        let text = "\x1b[31m\x07\x7f\u{9b}\u{202e}\r";
        assert_eq!(block(text), r"\u001b[31m\u0007\u007f\u009b\u202e\r");
        assert_eq!(field("a\n\tb"), r"a\n\tb");
        assert_eq!(block("a\n\tü \\_ 蜂"), "a\n\tü \\_ 蜂");
        let nested = strings(&json!({"k\n": ["v\n", 1]}), field);
        assert_eq!(nested, json!({"k\\n": ["v\\n", 1]}));
    }

    #[test]
    fn escaped_json_has_the_same_value() {
        let value = json!([('\0'..'\u{2100}').collect::<String>()]);
        let text = block(&value.to_string());
        assert!(!text.contains(is_control));
        assert_eq!(serde_json::from_str::<Value>(&text).ok(), Some(value));
    }

    #[test]
    fn only_colours_are_removed() {
        assert_eq!(super::without_colours("a \x1b[1;33mWARN\x1b[0m 5m"), "a WARN 5m");
    }
}
