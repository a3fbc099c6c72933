//! The page layout: HTML with inline styles. Text is always escaped.

const STYLE: &str = include_str!("page.css");

/// A page.
#[derive(Debug, Default)]
pub struct Page<'a> {
    /// Its heading.
    pub title: &'a str,
    /// A few words beside the heading.
    pub note: &'a str,
    /// Style rules of its own.
    pub style: &'a str,
    /// Its content: HTML, with untrusted text already escaped.
    pub body: String,
    /// The footer, such as "Answered by" and a task's name.
    pub foot: &'a [(&'a str, &'a str)],
}

impl Page<'_> {
    /// Renders the page.
    pub fn html(&self) -> String {
        let title = escape(self.title);
        let note = match self.note {
            "" => String::new(),
            note => format!("<p>{}</p>", escape(note)),
        };
        let foot: String = self
            .foot
            .iter()
            .map(|(what, value)| format!("<p>{} <b>{}</b></p>", escape(what), escape(value)))
            .collect();
        format!(
            "<!doctype html><html lang=\"en\"><head><meta charset=\"utf-8\">\
             <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\
             <meta name=\"color-scheme\" content=\"light dark\"><title>{title}</title>\
             <link rel=\"icon\" href=\"data:,\"><style>{STYLE}{}</style></head>\
             <body><main><header><h1>{title}</h1>{note}</header>{}<footer>{foot}</footer></main>\
             </body></html>\n",
            self.style, self.body
        )
    }
}

/// An error page.
pub fn problem(title: &str, why: &str, task: &str) -> String {
    let body = format!(
        "<section class=\"problem\"><h2>That did not work</h2><p>{}</p>\
         <p><a href=\"/\">Back</a></p></section>",
        escape(why)
    );
    Page { title, body, foot: &[("Answered by", task)], ..Page::default() }.html()
}

/// Formats an approximate age.
pub fn ago(secs: u64) -> String {
    match secs {
        0..60 => "just now".to_owned(),
        60..3600 => format!("{} min ago", secs / 60),
        3600..86_400 => format!("{} h ago", secs / 3600),
        _ => format!("{} d ago", secs / 86_400),
    }
}

/// Escapes text for HTML.
pub fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            '&' => escaped += "&amp;",
            '<' => escaped += "&lt;",
            '>' => escaped += "&gt;",
            '"' => escaped += "&quot;",
            '\'' => escaped += "&#39;",
            other => escaped.push(other),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_never_become_markup() {
        let evil = "<script>alert('\"&')</script>";
        let page = Page { title: evil, note: evil, foot: &[(evil, evil)], ..Page::default() };
        for page in [page.html(), problem(evil, evil, evil)] {
            assert!(!page.contains("<script"), "{page}");
            assert!(page.contains("&lt;script&gt;alert(&#39;&quot;&amp;&#39;)"), "{page}");
        }
    }

    #[test]
    fn times_are_told_roughly() {
        let texts = [59, 60, 7200, 200_000].map(ago);
        assert_eq!(texts, ["just now", "1 min ago", "2 h ago", "2 d ago"]);
    }
}
