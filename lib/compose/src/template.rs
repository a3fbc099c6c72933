//! Variables in one text: `$A`, `${A}`, `${A:-default}`, `${A:?message}` and `${A:+replacement}`.
//! With a colon, an operator treats an empty variable as unset.

use crate::dialect::{Dialect, Rules};

/// How deep defaults may be nested in each other. People nest two or three; it bounds recursion.
const NESTED_MAX: usize = 32;
/// How long a text may become. A config's content is at most 1 MB; a few lines that use a long
/// variable many times must not fill the memory.
const RESULT_BYTES_MAX: usize = 4 << 20;
/// How many defaults in one text may have an unmatched `{`: each costs a scan to the end.
const UNMATCHED_MAX: usize = 8;

/// An interpolation error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TemplateError {
    /// Invalid syntax.
    #[error("Invalid template: {0:?}")]
    Invalid(String),
    /// A required variable has no value.
    #[error("required variable {name} is missing a value: {message}")]
    Required { name: String, message: String },
    /// It would become longer than [`RESULT_BYTES_MAX`].
    #[error("the text would exceed {RESULT_BYTES_MAX} bytes after interpolation")]
    TooLong,
    /// It exceeds [`NESTED_MAX`] or [`UNMATCHED_MAX`].
    #[error(
        "defaults may nest at most {NESTED_MAX} deep, and at most {UNMATCHED_MAX} may have an unmatched brace"
    )]
    TooComplex,
}

/// Fills in the variables of a text; one that is not set is empty.
pub(crate) fn substitute<'a>(
    text: &str,
    lookup: &dyn Fn(&str) -> Option<&'a String>,
    dialect: Dialect,
) -> Result<String, TemplateError> {
    Substitution { lookup, rules: dialect.rules() }.fill(text, 0)
}

/// Whether a variable's default has another one, as in `${A:-${B}}`.
pub(crate) fn is_nested(text: &str) -> bool {
    text.replace("$$", "").split('}').any(|part| part.matches("${").count() > 1)
}

struct Substitution<'a, 'v> {
    lookup: &'a dyn Fn(&str) -> Option<&'v String>,
    rules: &'static Rules,
}

impl Substitution<'_, '_> {
    fn fill(&self, text: &str, depth: usize) -> Result<String, TemplateError> {
        let invalid = || TemplateError::Invalid(text.to_owned());
        if depth > NESTED_MAX {
            return Err(TemplateError::TooComplex);
        }
        let mut out = String::with_capacity(text.len());
        let mut rest = text;
        let mut unmatched = 0;
        while let Some((before, after)) = rest.split_once('$') {
            out.push_str(before);
            let is_lone = !after.starts_with('{') && name_length(after) == 0;
            if after.starts_with('$') || (is_lone && self.rules.allows_lone_dollar) {
                out.push('$');
                rest = after.strip_prefix('$').unwrap_or(after);
            } else {
                let (expression, after) = self.split(after, &mut unmatched).ok_or_else(invalid)?;
                if unmatched > UNMATCHED_MAX {
                    return Err(TemplateError::TooComplex);
                }
                let (name, operator, operand) = self.parse(expression).ok_or_else(invalid)?;
                out.push_str(&self.evaluate(name, operator, operand, depth)?);
                rest = after;
            }
            if out.len() > RESULT_BYTES_MAX {
                return Err(TemplateError::TooLong);
            }
        }
        out.push_str(rest);
        Ok(out)
    }

    /// Splits the text after a `$` into the expression, without its braces, and the rest.
    fn split<'t>(&self, text: &'t str, unmatched: &mut usize) -> Option<(&'t str, &'t str)> {
        if let Some(body) = text.strip_prefix('{') {
            let end = match self.rules.nests_variables {
                true => closing_brace(body, unmatched)?,
                false => body.find('}')?,
            };
            return Some((&body[..end], &body[end + 1..]));
        }
        let mut end = name_length(text);
        if !self.rules.operators_need_braces && self.leading_operator(&text[end..]).is_some() {
            end = text.find('}').unwrap_or(text.len());
        }
        Some(text.split_at(end))
    }

    fn leading_operator(&self, text: &str) -> Option<&'static str> {
        self.rules.operators.iter().copied().find(|operator| text.starts_with(operator))
    }

    /// An expression's name, operator and operand. The last two may be empty.
    fn parse<'t>(&self, expression: &'t str) -> Option<(&'t str, &'static str, &'t str)> {
        let mut operator = match expression.split_at(name_length(expression)) {
            ("", _) => return None,
            (name, "") => return Some((name, "", "")),
            (_, rest) => self.leading_operator(rest)?,
        };
        if !self.rules.nests_variables {
            // As in Docker, earlier operators of the list win wherever they are in the text, so
            // that `A-b:-c` is the variable `A-b` with the default `c`.
            operator = self.rules.operators.iter().copied().find(|it| expression.contains(it))?;
        }
        expression.split_once(operator).map(|(name, operand)| (name, operator, operand))
    }

    fn evaluate(
        &self,
        name: &str,
        operator: &str,
        operand: &str,
        depth: usize,
    ) -> Result<String, TemplateError> {
        let operand = || match self.rules.nests_variables {
            true => self.fill(operand, depth + 1),
            false => Ok(operand.to_owned()),
        };
        let value = (self.lookup)(name).filter(|it| !operator.starts_with(':') || !it.is_empty());
        match (operator.trim_start_matches(':'), value) {
            ("-", None) | ("+", Some(_)) => operand(),
            ("?", None) => {
                Err(TemplateError::Required { name: name.to_owned(), message: operand()? })
            }
            (_, value) => Ok(value.cloned().unwrap_or_default()),
        }
    }
}

/// The length of the leading name.
fn name_length(text: &str) -> usize {
    match text.as_bytes().first() {
        Some(first) if first.is_ascii_alphabetic() || *first == b'_' => {
            text.bytes().take_while(|b| b.is_ascii_alphanumeric() || *b == b'_').count()
        }
        _ => 0,
    }
}

/// Finds the brace that closes an expression. Braces inside count, so that JSON can be a default;
/// where they don't match, only those of variables do.
fn closing_brace(body: &str, unmatched: &mut usize) -> Option<usize> {
    let find = |opens: &dyn Fn(usize) -> bool| {
        let mut open = 1;
        for (at, b) in body.bytes().enumerate() {
            match b {
                b'{' if opens(at) => open += 1,
                b'}' => open -= 1,
                _ => {}
            }
            if open == 0 {
                return Some(at);
            }
        }
        None
    };
    find(&|_| true).or_else(|| {
        *unmatched += 1;
        find(&|at| at > 0 && body.as_bytes()[at - 1] == b'$')
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(text: &str) -> Result<String, TemplateError> {
        let variables =
            [("A", "a".to_owned()), ("E", String::new()), ("LONG", "x".repeat(1 << 20))];
        let variables = std::collections::BTreeMap::from(variables);
        substitute(text, &|name| variables.get(name), Dialect::Spec)
    }

    #[test]
    fn texts_are_filled_in() {
        for (text, result) in [
            ("$A-$B-${A}${B}", "a--a"),
            ("${B:-${C:-${A}}}x}", "ax}"),
            ("${B:-{}", "{"),
            ("$1 $", "$1 $"),
            ("${E+set}${B+set}", "set"),
            ("${B:-${A}-${E:-é}}", "a-é"),
        ] {
            assert_eq!(filled(text).as_deref(), Ok(result), "{text}");
        }
    }

    #[test]
    fn unterminated_templates_are_refused() {
        let deep = format!("{}{}", "${B:-".repeat(100), "}".repeat(100));
        assert!(matches!(filled(&deep), Err(TemplateError::TooComplex)));
        assert_eq!(filled(&"$LONG".repeat(9)), Err(TemplateError::TooLong));
        for text in ["${A", "${A:}", "${A:-${B}", "${:-x}", "${A!}"] {
            let wrong = TemplateError::Invalid(text.to_owned());
            assert_eq!(filled(text), Err(wrong), "{text}");
        }
    }
}
