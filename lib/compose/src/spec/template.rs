//! Variables in one text, by the compose specification: `${A:-${B}}`, `${A:+x}`, and a `$` that
//! starts no variable stands for itself.

/// How deep defaults may be nested in each other. People nest two or three; it bounds recursion.
const NESTED_MAX: usize = 32;
/// How long a text may become. A config's content is at most 1 MB; a few lines that use a long
/// variable many times must not fill the memory.
pub(crate) const RESULT_BYTES_MAX: usize = 4 << 20;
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
pub(crate) fn substitute<S: AsRef<str>>(
    text: &str,
    lookup: &dyn Fn(&str) -> Option<S>,
) -> Result<String, TemplateError> {
    fill(text, lookup, 0)
}

fn fill<S: AsRef<str>>(
    text: &str,
    lookup: &dyn Fn(&str) -> Option<S>,
    depth: usize,
) -> Result<String, TemplateError> {
    let invalid = || TemplateError::Invalid(text.to_owned());
    if depth > NESTED_MAX {
        return Err(TemplateError::TooComplex);
    }
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    let mut unmatched = 0;
    while let Some(at) = rest.find('$') {
        out.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        if let Some(after) = rest.strip_prefix('$') {
            out.push('$');
            rest = after;
        } else if let Some(body) = rest.strip_prefix('{') {
            let end = closing_brace(body, &mut unmatched).ok_or_else(invalid)?;
            if unmatched > UNMATCHED_MAX {
                return Err(TemplateError::TooComplex);
            }
            let (name, operation) = body[..end].split_at(name_length(&body[..end]));
            if name.is_empty() {
                return Err(invalid());
            }
            let operation = Operation::parse(operation).ok_or_else(invalid)?;
            out.push_str(&operation.apply(name, lookup, depth)?);
            rest = &body[end + 1..];
        } else {
            let (name, after) = rest.split_at(name_length(rest));
            match name {
                "" => out.push('$'),
                name => out.push_str(&Operation::Value.apply(name, lookup, depth)?),
            }
            rest = after;
        }
        if out.len() > RESULT_BYTES_MAX {
            return Err(TemplateError::TooLong);
        }
    }
    out.push_str(rest);
    Ok(out)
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

/// An operation on a variable's value, with the text after the operator.
enum Operation<'a> {
    /// `${A}`
    Value,
    /// `${A:-text}`, `${A-text}`
    Default(Missing, &'a str),
    /// `${A:?text}`, `${A?text}`
    Required(Missing, &'a str),
    /// `${A:+text}`, `${A+text}`
    Instead(Missing, &'a str),
}

/// When a variable counts as missing.
#[derive(Clone, Copy)]
enum Missing {
    /// If it is not set.
    Unset,
    /// If it is not set, or empty.
    Empty,
}

impl<'a> Operation<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        if text.is_empty() {
            return Some(Self::Value);
        }
        let (missing, text) = match text.strip_prefix(':') {
            Some(text) => (Missing::Empty, text),
            None => (Missing::Unset, text),
        };
        let operand = text.get(1..)?;
        Some(match text.as_bytes()[0] {
            b'-' => Self::Default(missing, operand),
            b'?' => Self::Required(missing, operand),
            b'+' => Self::Instead(missing, operand),
            _ => return None,
        })
    }

    fn apply<S: AsRef<str>>(
        self,
        name: &str,
        lookup: &dyn Fn(&str) -> Option<S>,
        depth: usize,
    ) -> Result<String, TemplateError> {
        let value = |missing| {
            lookup(name).filter(|v| matches!(missing, Missing::Unset) || !v.as_ref().is_empty())
        };
        match self {
            Self::Value => {
                Ok(lookup(name).map(|value| value.as_ref().to_owned()).unwrap_or_default())
            }
            Self::Default(missing, text) => match value(missing) {
                Some(value) => Ok(value.as_ref().to_owned()),
                None => fill(text, lookup, depth + 1),
            },
            Self::Instead(missing, text) => match value(missing) {
                Some(_) => fill(text, lookup, depth + 1),
                None => Ok(String::new()),
            },
            Self::Required(missing, text) => match value(missing) {
                Some(value) => Ok(value.as_ref().to_owned()),
                None => {
                    let message = fill(text, lookup, depth + 1)?;
                    Err(TemplateError::Required { name: name.to_owned(), message })
                }
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lookup(name: &str) -> Option<String> {
        match name {
            "A" => Some("a".to_owned()),
            "E" => Some(String::new()),
            "LONG" => Some("x".repeat(1 << 20)),
            _ => None,
        }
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
            assert_eq!(substitute(text, &lookup).as_deref(), Ok(result), "{text}");
        }
    }

    #[test]
    fn unterminated_templates_are_refused() {
        let deep = format!("{}{}", "${B:-".repeat(100), "}".repeat(100));
        assert!(matches!(substitute(&deep, &lookup), Err(TemplateError::TooComplex)));
        assert_eq!(substitute(&"$LONG".repeat(9), &lookup), Err(TemplateError::TooLong));
        for text in ["${A", "${A:}", "${A:-${B}", "${:-x}", "${A!}"] {
            let wrong = TemplateError::Invalid(text.to_owned());
            assert_eq!(substitute(text, &lookup), Err(wrong), "{text}");
        }
    }
}
