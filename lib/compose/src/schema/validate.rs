//! Validates a tree against the schema tables.
//!
//! One mistake often violates several rules: an unknown key in a port's long form also violates
//! "number, string or mapping". Docker reports the deepest violation and prefers type errors on a
//! tie. Among alternatives, it reports the one with the best score. This module does the same,
//! because the messages are part of the interface.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::suggest;
use super::{Items, Object, Other, Rule, Schema, Type};
use crate::duration::GoDuration;
use crate::{ComposeError, path, ports};

/// How many breaches are collected. Only one is shown, and each costs a search for a hint.
const BREACHES_MAX: usize = 1000;

/// Checks a whole file against a schema, with the keys of format 3.`minor`.
pub(crate) fn validate(
    root: &Value,
    schema: &'static Object,
    minor: u8,
) -> Result<(), ComposeError> {
    let mut found = Findings::default();
    let mut walk = Walk { minor, path: Vec::new() };
    walk.node(&Schema::Object(schema), root, &mut found);
    match found.violations.is_empty() {
        true => Ok(()),
        false => Err(most_specific(&found.violations)),
    }
}

#[derive(Debug, Default)]
struct Findings {
    violations: Vec<Violation>,
    /// How well it fits; only compared between alternatives.
    score: i32,
}

#[derive(Debug)]
struct Violation {
    path: Vec<String>,
    kind: ViolationKind,
    text: String,
    /// The key that should not be there.
    key: Option<String>,
    hint: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ViolationKind {
    Type,
    /// None of several alternatives; the violations of the best one follow.
    Alternatives,
    Other,
}

impl Findings {
    fn fits(&mut self, points: i32) {
        self.score += points;
    }

    fn add(&mut self, violation: Violation) {
        self.score -= 2;
        if !self.is_full() {
            self.violations.push(violation);
        }
    }

    fn is_full(&self) -> bool {
        self.violations.len() >= BREACHES_MAX
    }

    fn merge(&mut self, other: Self) {
        self.score += other.score;
        self.violations.extend(other.violations);
    }
}

fn most_specific(violations: &[Violation]) -> ComposeError {
    // Docker counts the dots of what it shows, so that dots in names count too.
    let depth = |violation: &Violation| path::display(&violation.path).split('.').count();
    let mut best = 0;
    for (index, violation) in violations.iter().enumerate() {
        let (depth, best_depth) = (depth(violation), depth(&violations[best]));
        let better_kind =
            violation.kind == ViolationKind::Type && violations[best].kind != ViolationKind::Type;
        if depth > best_depth || (depth == best_depth && better_kind) {
            best = index;
        }
    }
    let violation = &violations[best];
    let cause = match violation.kind {
        ViolationKind::Alternatives => violations.get(best + 1).unwrap_or(violation),
        _ => violation,
    };
    let mut place = cause.path.clone();
    place.extend(cause.key.clone());
    let error =
        ComposeError::new(format!("{} {}", path::display(&violation.path), cause.text)).at(&place);
    match &cause.hint {
        Some(hint) => error.hint(hint),
        None => error,
    }
}

struct Walk {
    minor: u8,
    path: Vec<String>,
}

impl Walk {
    fn violation(&self, kind: ViolationKind, text: impl Into<String>) -> Violation {
        Violation { path: self.path.clone(), kind, text: text.into(), key: None, hint: None }
    }

    fn node(&mut self, schema: &Schema, value: &Value, found: &mut Findings) {
        match schema {
            _ if found.is_full() => {}
            Schema::Scalar(types, rule) => self.scalar(types, *rule, value, found),
            Schema::List { item, items } => self.list(item, *items, value, found),
            Schema::Object(object) => self.object(object, value, found),
            Schema::OneOf(alternatives) => self.one_of(alternatives, value, found),
        }
    }

    /// Reports a value of another type; true if the type is right.
    fn type_fits(&self, types: &[Type], value: &Value, found: &mut Findings) -> bool {
        let fits = types.iter().any(|kind| is_type(*kind, value));
        if !fits {
            let mut violation =
                self.violation(ViolationKind::Type, format!("must be a {}", type_names(types)));
            violation.hint = suggest::for_shape(&self.path, types, value)
                .or_else(|| suggest::for_type(types, value));
            found.add(violation);
        }
        fits
    }

    fn scalar(&self, types: &[Type], rule: Rule, value: &Value, found: &mut Findings) {
        if matches!(rule, Rule::Duration)
            && value.is_number()
            && !types.iter().any(|kind| is_type(*kind, value))
        {
            let mut violation =
                self.violation(ViolationKind::Type, format!("must be a {}", type_names(types)));
            violation.hint = Some(format!("add a unit, as in {value}s"));
            return found.add(violation);
        }
        if !self.type_fits(types, value, found) {
            return;
        }
        found.fits(4);
        match breaks_rule(rule, value) {
            Some(Broken::Format(format)) => {
                let text = format!("Does not match format '{format}'");
                let mut violation = self.violation(ViolationKind::Other, text);
                violation.hint = suggest::for_format(format, value);
                found.add(violation);
            }
            // Docker's text names the place twice.
            Some(Broken::Among(text)) => {
                let text = format!("{} {text}", path::display(&self.path));
                found.add(self.violation(ViolationKind::Other, text));
            }
            Some(Broken::Negative) => {
                found.add(
                    self.violation(ViolationKind::Other, "Must be greater than or equal to 0"),
                );
            }
            None => {}
        }
    }

    fn list(&mut self, item: &Schema, items: Items, value: &Value, found: &mut Findings) {
        if !self.type_fits(&[Type::Array], value, found) {
            return;
        }
        found.fits(4);
        let Value::Array(list) = value else { return };
        for (index, value) in list.iter().enumerate() {
            self.path.push(index.to_string());
            self.node(item, value, found);
            self.path.pop();
        }
        if items == Items::Any {
            return;
        }
        let mut seen: BTreeMap<String, usize> = BTreeMap::new();
        for (index, value) in list.iter().enumerate() {
            if let Some(first) = seen.insert(value.to_string(), index) {
                let text = format!("array items[{first},{index}] must be unique");
                found.add(self.violation(ViolationKind::Other, text));
            }
        }
    }

    fn object(&mut self, object: &Object, value: &Value, found: &mut Findings) {
        if !self.type_fits(object.types, value, found) {
            return;
        }
        found.fits(4);
        let Value::Object(map) = value else { return };
        for name in object.required {
            match map.contains_key(*name) {
                true => found.fits(1),
                false => {
                    found.add(self.violation(ViolationKind::Other, format!("{name} is required")));
                }
            }
        }
        self.other_keys(object, map, found);
        let minor = self.minor;
        for field in object.fields.iter().filter(|field| field.since <= minor) {
            if let Some(value) = map.get(field.name) {
                self.child(field.name, &field.schema, value, found);
            }
        }
    }

    /// The keys that the object does not name.
    fn other_keys(&mut self, object: &Object, map: &Map<String, Value>, found: &mut Findings) {
        let known = |key: &str| {
            object.fields.iter().any(|field| field.since <= self.minor && field.name == key)
        };
        let others: Vec<(&String, &Value)> = map.iter().filter(|(key, _)| !known(key)).collect();
        for (key, value) in others {
            let (holds, allowed) = match object.other {
                Other::Refused => (None, false),
                Other::Allowed => (None, true),
                Other::AllowedSince(minor) => (None, minor <= self.minor),
                Other::Extensions(minor) => (None, minor <= self.minor && key.starts_with("x-")),
                Other::Named(schema) => (Some(schema), is_name(key)),
                Other::NamedLoosely(schema) => (is_name(key).then_some(schema), true),
                Other::Lowercase(schema) => {
                    let small = !key.is_empty() && key.bytes().all(|b| b.is_ascii_lowercase());
                    (small.then_some(schema), true)
                }
                Other::Each(schema) => (Some(schema), !key.is_empty()),
            };
            match (allowed, holds) {
                _ if found.is_full() => return,
                (false, _) => {
                    let text = format!("Additional property {key} is not allowed");
                    let mut violation = self.violation(ViolationKind::Other, text);
                    violation.key = Some(key.clone());
                    violation.hint = suggest::for_unknown(key, object, self.minor);
                    found.add(violation);
                }
                (true, Some(schema)) => self.child(key, schema, value, found),
                (true, None) => {}
            }
        }
    }

    fn child(&mut self, key: &str, schema: &Schema, value: &Value, found: &mut Findings) {
        self.path.push(key.to_owned());
        self.node(schema, value, found);
        self.path.pop();
    }

    fn one_of(&mut self, alternatives: &[Schema], value: &Value, found: &mut Findings) {
        let mut best: Option<Findings> = None;
        for schema in alternatives {
            let mut attempt = Findings::default();
            self.node(schema, value, &mut attempt);
            if attempt.violations.is_empty() {
                found.fits(4);
                return;
            }
            if best.as_ref().is_none_or(|best| attempt.score > best.score) {
                best = Some(attempt);
            }
        }
        let text = "Must validate one and only one schema (oneOf)";
        found.add(self.violation(ViolationKind::Alternatives, text));
        if let Some(best) = best {
            found.merge(best);
        }
    }
}

/// `[a-zA-Z0-9._-]+`, the names of services, networks, volumes, secrets and configs.
fn is_name(key: &str) -> bool {
    !key.is_empty()
        && key.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-'))
}

fn is_type(kind: Type, value: &Value) -> bool {
    match kind {
        Type::String => value.is_string(),
        Type::Number => value.is_number(),
        Type::Integer => {
            value.is_u64() || value.is_i64() || value.as_f64().is_some_and(|f| f.fract() == 0.0)
        }
        Type::Boolean => value.is_boolean(),
        Type::Null => value.is_null(),
        Type::Object => value.is_object(),
        Type::Array => value.is_array(),
    }
}

/// `string`, `string or number`, `string, number or null`.
fn type_names(types: &[Type]) -> String {
    let names: Vec<&str> = types.iter().map(|kind| kind.name()).collect();
    match names.split_last() {
        Some((last, [])) => (*last).to_owned(),
        Some((last, rest)) => format!("{} or {last}", rest.join(", ")),
        None => String::new(),
    }
}

enum Broken {
    Format(&'static str),
    Among(String),
    Negative,
}

fn breaks_rule(rule: Rule, value: &Value) -> Option<Broken> {
    match rule {
        Rule::None => None,
        Rule::Duration => value
            .as_str()
            .is_none_or(|text| GoDuration::parse(text).is_none())
            .then_some(Broken::Format("duration")),
        Rule::Ports => {
            let text = match value {
                Value::String(text) => text.clone(),
                other => other.to_string(),
            };
            ports::parse_short(&text).is_err().then_some(Broken::Format("ports"))
        }
        Rule::Among(words) => {
            let text = value.as_str().unwrap_or_default();
            (!words.contains(&text)).then(|| {
                let words: Vec<String> = words.iter().map(|word| format!("{word:?}")).collect();
                Broken::Among(format!("must be one of the following: {}", words.join(", ")))
            })
        }
        Rule::NotNegative => {
            value.as_f64().is_some_and(|number| number < 0.0).then_some(Broken::Negative)
        }
    }
}
