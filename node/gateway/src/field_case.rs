//! Names of fields as Go's decoder matches them: whatever case they are written in. Some SDKs rely
//! on it (docker-py writes `{"replicated": {"Replicas": 2}}`). Keys of maps, such as labels, stay.

use std::cell::OnceCell;
use std::fmt::{self, Display};
use std::rc::Rc;

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, IntoDeserializer, Visitor};
use serde::forward_to_deserialize_any;
use serde_json::{Error, Value};

/// Reads a value with case-insensitive fields. An error names the field.
pub(crate) fn read<T: DeserializeOwned>(value: Value) -> Result<T, String> {
    let failed = Rc::default();
    let place = FieldPath { within: None, step: String::new() };
    let loose = Loose { value, place: Rc::new(place), failed: Rc::clone(&failed) };
    T::deserialize(loose).map_err(|error| match failed.get() {
        Some(place) if place.within.is_some() => format!("{place}: {error}"),
        _ => error.to_string(),
    })
}

/// The path of a value.
#[derive(Debug)]
struct FieldPath {
    within: Option<Rc<FieldPath>>,
    /// `.Name` or `[1]`.
    step: String,
}

impl Display for FieldPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(within) = &self.within else { return Ok(()) };
        let is_first = within.within.is_none();
        write!(
            f,
            "{within}{}",
            if is_first { self.step.trim_start_matches('.') } else { &self.step }
        )
    }
}

/// Case-insensitive JSON.
#[derive(Debug)]
struct Loose {
    value: Value,
    place: Rc<FieldPath>,
    /// Where the first error was.
    failed: Rc<OnceCell<Rc<FieldPath>>>,
}

impl Loose {
    fn inner(&self, value: Value, step: String) -> Self {
        let place = FieldPath { within: Some(Rc::clone(&self.place)), step };
        Self { value, place: Rc::new(place), failed: Rc::clone(&self.failed) }
    }

    // The next three are outside the generic methods, so that all visitors share their code.

    fn elements(&self, values: Vec<Value>) -> impl Iterator<Item = Self> {
        values.into_iter().enumerate().map(|(at, value)| self.inner(value, format!("[{at}]")))
    }

    fn entries(
        &self,
        fields: serde_json::Map<String, Value>,
    ) -> impl Iterator<Item = (String, Self)> {
        fields.into_iter().map(|(key, value)| {
            let inner = self.inner(value, format!(".{key}"));
            (key, inner)
        })
    }

    fn match_fields(&mut self, names: &[&str]) {
        if let Value::Object(fields) = &mut self.value {
            // The last duplicate field wins.
            let mut named = serde_json::Map::new();
            for (key, value) in std::mem::take(fields) {
                let name = names.iter().find(|name| name.eq_ignore_ascii_case(&key));
                named.insert(name.map_or(key, |name| (*name).to_owned()), value);
            }
            *fields = named;
        }
    }

    /// Reads the value; an error that no inner one reported is one of this place.
    fn located<T>(
        mut self,
        read: impl FnOnce(&Self, Value) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let value = self.value.take();
        let done = read(&self, value);
        if done.is_err() {
            self.failed.get_or_init(|| Rc::clone(&self.place));
        }
        done
    }
}

impl<'de> IntoDeserializer<'de, Error> for Loose {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Loose {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.located(|outer, value| match value {
            Value::Array(values) => {
                let mut values = SeqDeserializer::new(outer.elements(values));
                let read = visitor.visit_seq(&mut values)?;
                values.end()?;
                Ok(read)
            }
            Value::Object(fields) => visitor.visit_map(MapDeserializer::new(outer.entries(fields))),
            other => other.deserialize_any(visitor),
        })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        mut self,
        _: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.match_fields(names);
        self.deserialize_any(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            Value::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.located(|_, value| value.deserialize_enum(name, variants, visitor))
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit
        unit_struct seq tuple tuple_struct map identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;
    use serde_json::json;

    use super::*;

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct Thing {
        name: String,
        labels: BTreeMap<String, String>,
        part: Option<Box<Thing>>,
        parts: Vec<Thing>,
    }

    #[test]
    fn fields_match_in_any_case_and_keys_of_maps_stay() {
        let value = json!({
            "NAME": "a", "labels": { "Name": "x", "name": "y" },
            "part": { "name": "b", "Name": "c" }, "Parts": [{ "nAmE": "d" }], "other": [1]
        });
        let named = |name: &str| Thing { name: name.to_owned(), ..Thing::default() };
        let labels = [("Name", "x"), ("name", "y")];
        let expected = Thing {
            labels: labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            part: Some(Box::new(named("c"))),
            parts: vec![named("d")],
            ..named("a")
        };
        assert_eq!(read::<Thing>(value), Ok(expected));
    }

    #[test]
    fn errors_say_where() {
        let string = "invalid type: integer `1`, expected a string";
        for (value, place) in [
            (json!({ "Name": 1 }), "Name: "),
            (json!([1]), "[0]: "),
            (json!({ "parts": [{}, { "Labels": { "a.b": 1 } }] }), "Parts[1].Labels.a.b: "),
        ] {
            assert_eq!(read::<Thing>(value), Err(format!("{place}{string}")));
        }
        let whole = read::<Thing>(json!(true)).expect_err("no object");
        assert!(whole.starts_with("invalid type"), "{whole}");
    }
}
