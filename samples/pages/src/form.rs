//! Forms as browsers send them, `application/x-www-form-urlencoded`.

use crate::Request;

impl Request {
    /// The value of a form field.
    pub fn field(&self, name: &str) -> Result<String, String> {
        let found = fields(&self.body).into_iter().find(|(field, _)| field == name);
        found.map(|(_, value)| value).ok_or_else(|| format!("the form has no field `{name}`"))
    }
}

fn fields(body: &[u8]) -> Vec<(String, String)> {
    let pairs = body.split(|byte| *byte == b'&').filter(|pair| !pair.is_empty());
    pairs
        .map(|pair| {
            let at = pair.iter().position(|byte| *byte == b'=').unwrap_or(pair.len());
            (text(&pair[..at]), text(pair.get(at + 1..).unwrap_or_default()))
        })
        .collect()
}

fn text(bytes: &[u8]) -> String {
    let mut text = Vec::with_capacity(bytes.len());
    let mut rest = bytes;
    while let Some((first, behind)) = rest.split_first() {
        rest = behind;
        let digit = |at: usize| behind.get(at).and_then(|byte| char::from(*byte).to_digit(16));
        match (first, digit(0), digit(1)) {
            (b'%', Some(high), Some(low)) => {
                text.push((high * 16 + low) as u8);
                rest = &behind[2..];
            }
            (b'+', ..) => text.push(b' '),
            (byte, ..) => text.push(*byte),
        }
    }
    String::from_utf8_lossy(&text).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forms_are_read_as_browsers_write_them() {
        let fields = fields("title=2+%C3%84pfel+%26+1%25+%+x&id=7&&empty=&bare".as_bytes());
        let pairs: Vec<_> = fields.iter().map(|(n, v)| (n.as_str(), v.as_str())).collect();
        let title = ("title", "2 Äpfel & 1% % x");
        assert_eq!(pairs, [title, ("id", "7"), ("empty", ""), ("bare", "")]);
    }
}
