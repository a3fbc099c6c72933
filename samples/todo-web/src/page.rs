//! The list as a page.

use std::fmt::Write;
use std::time::{SystemTime, UNIX_EPOCH};

use pages::{Page, ago, escape};
use todo_items::{Item, State, TITLE_CHARS_MAX};

/// The page's title.
pub(crate) const TITLE: &str = "To do";

/// Where the list comes from, shown below it.
pub(crate) struct Footer<'a> {
    /// The task that responds.
    pub(crate) task: &'a str,
    /// Where the items are.
    pub(crate) storage: &'a str,
}

/// The list.
pub(crate) fn list(items: &[Item], place: &Footer<'_>) -> String {
    let done = items.iter().filter(|item| item.state == State::Done).count();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs());
    let note = match (items.len(), done) {
        (0, _) => "Nothing to do yet.".to_owned(),
        (all, done) if all == done => "All done.".to_owned(),
        (all, done) => format!("{done} of {all} done"),
    };
    let mut body = format!(
        "<form class=\"add\" method=\"post\" action=\"/add\">\
         <input name=\"title\" placeholder=\"What needs doing?\" aria-label=\"New item\" \
         maxlength=\"{TITLE_CHARS_MAX}\" autocomplete=\"off\" enterkeyhint=\"done\" required>\
         <button>Add</button></form>"
    );
    if !items.is_empty() {
        body += "<ul>";
        // Open items first, each group in insertion order.
        let of = |state| items.iter().filter(move |item| item.state == state);
        of(State::Open).chain(of(State::Done)).for_each(|item| write_item(&mut body, item, now));
        body += "</ul>";
    }
    let foot = &[("Answered by", place.task), ("Items are in", place.storage)];
    let style = include_str!("page.css");
    Page { title: TITLE, note: &note, style, body, foot }.html()
}

fn write_item(body: &mut String, item: &Item, now_secs: u64) {
    let (id, title) = (item.id, escape(item.title.as_str()));
    let (class, other, act) = match item.state {
        State::Open => ("open", State::Done, "Tick off"),
        State::Done => ("done", State::Open, "Still to do:"),
    };
    let added = item.added_secs.map_or_else(String::new, |secs| {
        format!("<small>{}</small>", ago(now_secs.saturating_sub(secs)))
    });
    // Writing to a String cannot fail.
    let _ = write!(
        body,
        "<li class=\"{class}\"><form method=\"post\" action=\"/tick\">\
         <input type=\"hidden\" name=\"id\" value=\"{id}\">\
         <input type=\"hidden\" name=\"state\" value=\"{}\">\
         <button class=\"tick\" aria-label=\"{act} {title}\"></button></form>\
         <p><span>{title}</span>{added}</p><form method=\"post\" action=\"/delete\">\
         <input type=\"hidden\" name=\"id\" value=\"{id}\">\
         <button class=\"delete\" aria-label=\"Delete {title}\">&times;</button></form></li>",
        other.word()
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use todo_items::{ItemId, Title};

    #[test]
    fn user_input_never_becomes_markup() {
        let title = Title::new("<script>alert('\"&')</script>").expect("a title");
        let item = Item { id: ItemId(1), state: State::Open, added_secs: Some(0), title };
        let page = list(&[item], &Footer { task: "<t>", storage: "\"s\"" });
        assert!(!page.contains("<script") && !page.contains("<t>"), "{page}");
        assert!(page.contains("&lt;script&gt;alert(&#39;&quot;&amp;&#39;)"), "{page}");
    }
}
