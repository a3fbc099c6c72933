//! Turns the repository's files into mdBook's sources, by following the links from the index.
//!
//! | target of a link | in the book |
//! |---|---|
//! | a file in `docs/` | the same file, at the top |
//! | a page that has moved | a redirect |
//! | another page or image | the same file, in `project/` |
//! | another text file, or a directory | a page in `source/` that shows the text |

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use anyhow::{Context, Result, ensure};

use super::page::{Link, Page};

/// Its tables and lists are the table of contents.
const INDEX: &str = "docs/README.md";

/// The pages that it links to need no entry in the index, which is for users.
const CONTRIBUTING: &str = "CONTRIBUTING.md";

/// The earlier names of pages.
const MOVED: &str = "packaging/manual/moved.txt";

/// Contents by path.
pub(super) type Files = BTreeMap<String, Vec<u8>>;

#[derive(Debug, Default)]
pub(super) struct Book {
    pub(super) files: Files,
    /// The pages and anchors that links lead to.
    pub(super) anchors: BTreeSet<(String, String)>,
    /// The present names of pages by their earlier ones, both without an extension.
    pub(super) redirects: BTreeMap<String, String>,
}

impl Book {
    /// Fails with every broken link, and every page that the index lacks.
    pub(super) fn collect(repository: &Files) -> Result<Self> {
        let pages = repository.iter().filter(|(path, _)| path.ends_with(".md"));
        let pages =
            pages.map(|(path, text)| (path.as_str(), Page::parse(&String::from_utf8_lossy(text))));
        let sources = Sources { repository, pages: pages.collect() };
        let (mut book, mut problems) = (Self::default(), Vec::new());
        let mut pending = Vec::from_iter(sources.below("docs").map(|(path, _)| path.clone()));
        let mut reached = BTreeSet::new();
        while let Some(path) = pending.pop() {
            if !reached.insert(path.clone()) {
                continue;
            }
            let (name, mut content) = (sources.name(&path), sources.content(&path)?);
            let links = sources.pages.get(path.as_str()).map_or(&[][..], |page| &page.links[..]);
            for link in links.iter().rev() {
                match (sources.resolve(&path, link), &link.span) {
                    (Ok((target, anchor)), Some(span)) => {
                        let mut address = "../".repeat(name.matches('/').count());
                        address.push_str(&sources.name(&target));
                        if let Some(anchor) = anchor {
                            write!(address, "#{anchor}")?;
                            book.anchors.insert((sources.name(&target), anchor));
                        }
                        content =
                            [&content[..span.start], address.as_bytes(), &content[span.end..]]
                                .concat();
                        pending.push(target);
                    }
                    (Ok(_), None) => {
                        problems.push(format!("{path}: write [TEXT]({})", link.target))
                    }
                    (Err(error), _) => problems.push(format!("{path}: {}: {error}", link.target)),
                }
            }
            ensure!(!book.files.contains_key(&name), "two files would be {name}: rename {path}");
            book.files.insert(name, content);
        }
        for (old, new) in moved(repository) {
            if !book.files.contains_key(&format!("{new}.md")) {
                problems.push(format!("{MOVED}: {new}: no such page"));
            }
            book.redirects.insert(old, new);
        }
        let summary = sources.summary(reached, &mut problems)?;
        book.files.insert("SUMMARY.md".to_owned(), summary.into_bytes());
        ensure!(problems.is_empty(), "the manual has errors:\n{}", problems.join("\n"));
        Ok(book)
    }
}

/// Each page's earlier and present name.
fn moved(repository: &Files) -> Vec<(String, String)> {
    let list = repository.get(MOVED).map(|list| String::from_utf8_lossy(list)).unwrap_or_default();
    let rows = list.lines().filter(|line| !line.starts_with('#'));
    let mut moved = Vec::new();
    for (new, names) in rows.filter_map(|row| row.split_once(": ")) {
        moved.extend(names.split(' ').map(|old| (old.to_owned(), new.replace('*', old))));
    }
    moved
}

struct Sources<'a> {
    repository: &'a Files,
    pages: BTreeMap<&'a str, Page>,
}

impl Sources<'_> {
    /// The file at `path`, or all that the directory holds.
    fn below(&self, path: &str) -> impl Iterator<Item = (&String, &Vec<u8>)> {
        self.repository.iter().filter(move |(file, _)| {
            file.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        })
    }

    /// The path and anchor that a link on the page `from` leads to.
    fn resolve(&self, from: &str, link: &Link) -> Result<(String, Option<String>)> {
        let target = link.target.as_str();
        let (relative, anchor) = target.split_once('#').unwrap_or((target, ""));
        ensure!(!relative.starts_with('/'), "the path must be relative");
        let mut parts = Vec::from_iter(from.split('/'));
        if !relative.is_empty() {
            parts.pop();
        }
        for part in relative.split('/') {
            match part {
                "" | "." => {}
                ".." => ensure!(parts.pop().is_some(), "the path leaves the repository"),
                _ => parts.push(part),
            }
        }
        let readme = [&parts[..], &["README.md"][..]].concat().join("/");
        let path = if self.repository.contains_key(&readme) { readme } else { parts.join("/") };
        ensure!(self.below(&path).next().is_some(), "no such file");
        if anchor.is_empty() {
            return Ok((path, None));
        }
        let anchors = self.pages.get(path.as_str()).map(Page::anchors).unwrap_or_default();
        ensure!(anchors.iter().any(|known| known == anchor), "no such heading");
        Ok((path, Some(anchor.to_owned())))
    }

    /// The content of a file that needs no page around it.
    fn verbatim(&self, path: &str) -> Option<&Vec<u8>> {
        let is_shown = path.starts_with("docs/") || path.ends_with(".md") || path.ends_with(".svg");
        self.repository.get(path).filter(|bytes| is_shown || std::str::from_utf8(bytes).is_err())
    }

    fn name(&self, path: &str) -> String {
        if self.verbatim(path).is_none() {
            // Web hosts hide names that start with a dot.
            return format!("source/{path}.md").replace("/.", "/dot-");
        }
        let path = path.replace("README.md", "index.md");
        path.strip_prefix("docs/").map_or_else(|| format!("project/{path}"), str::to_owned)
    }

    fn content(&self, path: &str) -> Result<Vec<u8>> {
        if let Some(content) = self.verbatim(path) {
            return Ok(content.clone());
        }
        let mut page = format!("# `{path}`\n");
        for (file, content) in self.below(path) {
            if file != path {
                writeln!(page, "\n## `{file}`")?;
            }
            let text = std::str::from_utf8(content).unwrap_or("(not text)").trim_end();
            let longest = text.split(|c: char| c != '`').map(str::len).max().unwrap_or(0);
            let fence = "`".repeat(longest + 3);
            let language = file.rsplit_once('.').map_or("text", |(_, extension)| extension);
            writeln!(page, "\n{fence}{language}\n{text}\n{fence}")?;
        }
        Ok(page.into_bytes())
    }

    /// mdBook renders only listed pages, so those that the index lacks follow in a folded entry.
    fn summary(
        &self,
        mut unlisted: BTreeSet<String>,
        problems: &mut Vec<String>,
    ) -> Result<String> {
        unlisted.retain(|path| path != INDEX && self.name(path).ends_with(".md"));
        let (mut summary, mut part) = ("# Summary\n\n[Contents](index.md)\n".to_owned(), None);
        for link in &self.pages.get(INDEX).with_context(|| format!("{INDEX} is missing"))?.links {
            if let Some(heading) = &link.listed_under
                && let Ok((path, None)) = self.resolve(INDEX, link)
                && unlisted.remove(&path)
            {
                if part.replace(heading) != Some(heading) {
                    writeln!(summary, "\n# {heading}\n")?;
                }
                writeln!(summary, "- [{}]({})", link.label, self.name(&path))?;
            }
        }
        summary.push_str("\n# Appendix\n\n- [Files of the repository]()\n");
        let links = self.pages.get(CONTRIBUTING).into_iter().flat_map(|page| &page.links);
        let targets = links.filter_map(|link| self.resolve(CONTRIBUTING, link).ok());
        let exempt = BTreeSet::from_iter(targets.map(|(path, _)| path));
        for path in unlisted {
            if path.starts_with("docs/") && path.ends_with(".md") && !exempt.contains(&path) {
                problems.push(format!("{path}: add it to a table or list in {INDEX}"));
            }
            writeln!(summary, "  - [{path}]({})", self.name(&path))?;
        }
        Ok(summary)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_page(path: &str, text: &str) -> Result<Book> {
        let files = [
            (INDEX, "# Manual\nSee [this](a.md).\n## Guides\n| Page |\n|---|\n| [A](a.md) |\n"),
            ("docs/a.md", "# A"),
            ("README.md", "# Use `x`, 1.0\n# Use `x`, 1.0\n[manual](docs)"),
            ("wit/task.wit", "world task {}"),
            (path, text),
        ];
        Book::collect(&Files::from(files.map(|(path, text)| (path.to_owned(), Vec::from(text)))))
    }

    #[test]
    fn links_that_leave_the_manual_bring_their_targets_along() {
        let page = "[a](../README.md#use-x-10-1) [b](../wit/) `[c](d)` [e](https://e.test)";
        let book = with_page("docs/a.md", page).unwrap();
        let text = |name: &str| String::from_utf8(book.files[name].clone()).unwrap();
        let page =
            "[a](project/index.md#use-x-10-1) [b](source/wit.md) `[c](d)` [e](https://e.test)";
        assert_eq!(text("a.md"), page);
        assert!(text("project/index.md").ends_with("[manual](../index.md)"));
        assert!(text("source/wit.md").contains("```wit\nworld task {}\n```"));
        assert!(text("SUMMARY.md").contains("(index.md)\n\n# Guides\n\n- [A](a.md)\n"));
    }

    #[test]
    fn a_page_for_contributors_needs_no_entry_in_the_index() {
        let files = [(INDEX, "# Manual"), ("docs/b.md", "# B"), (CONTRIBUTING, "[b](docs/b.md)")];
        let files = Files::from(files.map(|(path, text)| (path.to_owned(), Vec::from(text))));
        let book = Book::collect(&files).unwrap();
        assert!(book.files["SUMMARY.md"].ends_with(b"  - [docs/b.md](b.md)\n"));
    }

    #[test]
    fn an_earlier_name_of_a_page_becomes_a_redirect() {
        let files = [
            (INDEX, "# Manual\n- [A](new/a.md)"),
            ("docs/new/a.md", "# A"),
            (MOVED, "# NEW: OLD\nnew/*: a\nnew/a: b c\n"),
        ];
        let files = Files::from(files.map(|(path, text)| (path.to_owned(), Vec::from(text))));
        let book = Book::collect(&files).unwrap();
        assert_eq!(Vec::from_iter(book.redirects.keys()), ["a", "b", "c"]);
        assert!(book.redirects.values().all(|new| new == "new/a"));
    }

    #[test]
    fn broken_links_and_unlisted_pages_are_errors() {
        for (path, text, expected) in [
            ("docs/a.md", "![a](b.png)", "b.png: no such file"),
            ("docs/a.md", "[a](../wi)", "no such file"),
            ("docs/a.md", "```\n# b\n```\n[a](#b)", "no such heading"),
            ("docs/a.md", "[a](../README.md#use-x-10-2)", "no such heading"),
            ("docs/a.md", "[a](../../README.md)", "leaves the repository"),
            ("docs/a.md", "[a]\n\n[a]: a.md", "write [TEXT](a.md)"),
            ("docs/b.md", "# B", "docs/b.md: add it"),
            (MOVED, "new/*: b", "new/b: no such page"),
        ] {
            let error = with_page(path, text).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
