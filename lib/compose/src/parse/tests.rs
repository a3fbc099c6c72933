//! Tests of the YAML reader.

use super::*;
use serde_json::json;

fn value(text: &str) -> Value {
    parse(text).expect("good YAML").value()
}

fn message(text: &str) -> String {
    parse(text).expect_err("bad YAML").message
}

#[test]
fn anchors_and_merge_keys_are_expanded() {
    let text = "a: &a {x: 1, y: 2}\nb: &b {x: 3, z: 4}\nc: {<<: [*a, *b], y: 5}\nd: *a";
    assert_eq!(
        value(text),
        json!({"a": {"x": 1, "y": 2}, "b": {"x": 3, "z": 4},
               "c": {"y": 5, "x": 1, "z": 4}, "d": {"x": 1, "y": 2}})
    );
    assert_eq!(value("a: {\"<<\": 1}"), json!({"a": {"<<": 1}}));
    assert!(message("a: {<<: 1}").contains("map merge requires map"));
}

#[test]
fn quotes_and_tags_make_text() {
    let text = "a: [0444, '0444', !!str 5, !!int \"5\", ~, \"~\", !x 5]\nb: |\n  5\n";
    let expected = json!({"a": [292, "0444", "5", 5, null, "~", "5"], "b": "5\n"});
    assert_eq!(value(text), expected);
    assert_eq!(message("a: !!int x"), "yaml: cannot decode !!str `x` as a !!int");
}

#[test]
fn brackets_may_have_any_indentation() {
    for list in ["[\n    \"é\", y\n  ]", "[\r\n\"é\",\r\ny\r\n]", "[é,\n  y]"] {
        let text = format!("a:\n  b: {list}\n  c: {{\n  d: 1\n  }}\ne: |\n  ]\n");
        assert_eq!(value(&text), json!({"a": {"b": ["é", "y"], "c": {"d": 1}}, "e": "]\n"}));
    }
    assert!(message("a:\n  b: [\"x\",\n  c: 1\n").starts_with("yaml: line "));
}

#[test]
fn a_key_that_is_there_twice_is_refused_with_both_lines() {
    assert_eq!(
        message("s:\n  a: 1\n  a: 2\n  b: 3\n  a: 4"),
        "yaml: unmarshal errors:\n  line 3: mapping key \"a\" already defined at line 2\n  \
         line 5: mapping key \"a\" already defined at line 2"
    );
}

#[test]
fn only_mappings_with_text_keys_are_compose_files() {
    for text in ["", "1", "- a", "# nothing", "~"] {
        assert_eq!(message(text), "top-level object must be a mapping", "{text}");
    }
    assert!(message("```yaml\na: 1\n```").contains("Markdown code fence"));
    assert_eq!(message("5: 6"), "non-string key at top level: 5");
    assert_eq!(message("a: {b: {5: 6}}"), "non-string key in a.b: 5");
    assert_eq!(message("a: {~: 6}"), "non-string key in a: interface {}(nil)");
    assert_eq!(value("a: 1\n---\n- second document"), json!({"a": 1}));
}

#[test]
fn bombs_are_refused() {
    let mut text = "a0: &a0 [1,1,1,1,1,1,1,1,1,1]\n".to_owned();
    for level in 1..9 {
        let below = format!("*a{},", level - 1).repeat(10);
        text.push_str(&format!("a{level}: &a{level} [{below}]\n"));
    }
    assert_eq!(message(&text), "yaml: document contains excessive aliasing");
    let deep = format!("a: {}{}", "[".repeat(200), "]".repeat(200));
    assert_eq!(message(&deep), "yaml: exceeded max depth of 64");
    let mut text = "a0: &a0 {x: 1}\n".to_owned();
    for level in 1..100 {
        text.push_str(&format!("a{level}: &a{level} {{x: *a{}}}\n", level - 1));
    }
    assert_eq!(message(&text), "yaml: exceeded max depth of 64");
    assert!(message("a: &a [*a]").contains("contains itself"));
    assert!(message(&"a".repeat(FILE_BYTES_MAX + 1)).contains("at most 4194304 bytes"));
}

#[test]
fn places_are_found_again() {
    let root = parse("services:\n  web:\n    ports:\n      - 80\n      - 81\n").expect("good");
    let path = |text: &str| text.split('.').map(str::to_owned).collect::<Vec<_>>();
    let at = |line, column| Position { line, column };
    assert_eq!(root.find(&path("services.web.ports.1")), (at(5, 9), 4));
    assert_eq!(root.find(&path("services.web.image")), (at(2, 3), 2));
}

#[test]
fn marks_are_kept_beside_the_values() {
    let root = parse("a: {b: !reset null, c: !override [1]}\nd: [!reset x]").expect("good");
    assert_eq!(root.value(), json!({"a": {"b": "null", "c": [1]}, "d": ["x"]}));
    let path = |text: &str| text.split('.').map(str::to_owned).collect::<Vec<_>>();
    let expected =
        [(path("a.b"), Mark::Reset), (path("a.c"), Mark::Override), (path("d.0"), Mark::Reset)];
    assert_eq!(root.marks(), expected.into());
}
