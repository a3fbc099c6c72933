//! Normalizes command output for comparison: masks IDs, times and digests, and drops
//! timing-dependent progress.

/// Whether a line is as wanted, where `<any>` stands for any text.
pub fn fits(wanted: &str, line: &str) -> bool {
    let Some((start, rest)) = wanted.split_once("<any>") else { return wanted == line };
    let Some(behind) = line.strip_prefix(start) else { return false };
    let ends = behind.char_indices().map(|(at, _)| at).chain([behind.len()]);
    ends.into_iter().any(|at| fits(rest, &behind[at..]))
}

/// Columns three spaces apart, with no trailing space.
pub fn squeezed(line: &str) -> String {
    let mut text = String::with_capacity(line.len());
    let mut blanks = 0;
    for letter in line.trim_end().chars() {
        if letter == ' ' {
            blanks += 1;
            continue;
        }
        text.push_str(if blanks > 1 { "   " } else { &" "[..blanks] });
        blanks = 0;
        text.push(letter);
    }
    text
}

/// Ids, times and digests masked.
pub fn masked(line: &str) -> String {
    let mut text = String::with_capacity(line.len());
    let is_id = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let mut rest = line;
    while !rest.is_empty() {
        let end = rest.find(|c| !is_id(c)).unwrap_or(rest.len());
        let (word, behind) = rest.split_at(end);
        let long = word.len() == 25;
        let short = word.len() == 12 && text.is_empty();
        text.push_str(if long || short { "<id>" } else { word });
        let next = behind.find(is_id).unwrap_or(behind.len());
        text.push_str(&behind[..next]);
        rest = &behind[next..];
    }
    without_digests(&without_times(&text))
}

fn without_digests(line: &str) -> String {
    let mut parts = line.split("@sha256:");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| text + part.trim_start_matches(|c: char| c.is_ascii_hexdigit()))
}

fn without_times(line: &str) -> String {
    let (mut text, mut rest) = (String::new(), line);
    while let Some((before, behind)) = rest.split_once(" ago") {
        text.push_str(before_time(before));
        text.push_str("<ago>");
        rest = behind;
    }
    text + rest
}

/// The part before `5 seconds`, `less than a second`, ... at the end of a text.
fn before_time(text: &str) -> &str {
    let lower = text.to_lowercase();
    for words in ["less than a second", "about a minute", "about an hour"] {
        if lower.ends_with(words) {
            return &text[..text.len() - words.len()];
        }
    }
    let without_unit = text.trim_end_matches(|c: char| c.is_ascii_lowercase()).trim_end();
    without_unit.trim_end_matches(|c: char| c.is_ascii_digit())
}

/// Progress without timing-dependent lines.
pub fn folded(lines: Vec<String>) -> Vec<String> {
    let mut kept: Vec<String> = Vec::new();
    for line in lines {
        let name = line.split(": ").next().unwrap_or_default();
        let counted = ["overall progress", "job progress", "active tasks"].contains(&name);
        let first = !kept.iter().any(|old| old.starts_with(&format!("{name}: ")));
        let full = full_count(&line) && name != "active tasks";
        let slot_error = name.split_once('/').is_some_and(|(at, of)| {
            let number = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
            number(at) && number(of) && line.len() > name.len() + 1
        });
        let is_reason = line.split(": ").take(2).any(|part| part == "waiting");
        if slot_error || is_reason || (counted && !first && !full) || kept.last() == Some(&line) {
            continue;
        }
        kept.push(line);
    }
    kept
}

/// Whether a line shows a full count: `3 out of 3 tasks`.
fn full_count(line: &str) -> bool {
    let Some((before, behind)) = line.split_once(" out of ") else { return false };
    let count = before.rsplit(' ').next();
    count.is_some() && count == behind.split(' ').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_specific_values_are_masked() {
        for (line, expected) in [
            (
                "tgplza5you1x   web.1       echo:1.1   node1     Running         Running 13 seconds ago",
                "<id>   web.1   echo:1.1   node1   Running   Running <ago>",
            ),
            (
                "hzxox2gwn0c1    \\_ web.1   echo:1.0@sha256:ff5f   Shutdown about a minute ago",
                "<id>   \\_ web.1   echo:1.0   Shutdown <ago>",
            ),
            (
                "glob.sny4lxqiqrljaxp7dje577jaq Pending less than a second ago  ",
                "glob.<id> Pending <ago>",
            ),
            (" Started:\t17 seconds ago", " Started:\t<ago>"),
            (" Completed:\tLess than a second ago", " Completed:\t<ago>"),
            ("of task 0123456789012345678901234: x", "of task <id>: x"),
        ] {
            assert_eq!(squeezed(&masked(line)), expected);
        }
    }

    #[test]
    fn progress_is_folded_to_what_each_run_shares() {
        let lines = "overall progress: 0 out of 2 tasks|1/2:|2/2:|overall progress: 1 out of 2 tasks|\
                     1/2: task: non-zero exit (1)|overall progress: 2 out of 2 tasks|verify: x";
        let folded = folded(lines.split('|').map(str::to_owned).collect());
        let expected = "overall progress: 0 out of 2 tasks|1/2:|2/2:|overall progress: 2 out of 2 tasks|verify: x";
        assert_eq!(folded.join("|"), expected);
    }

    #[test]
    fn any_text_fits_where_the_scenario_says_so() {
        assert!(fits("a <any> c", "a b b c") && fits("a<any>", "a") && fits("<any>b<any>", "abc"));
        assert!(!fits("a <any> c", "a b d") && !fits("a", "ab") && !fits("<any>b", "abc"));
    }
}
