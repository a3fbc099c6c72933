//! The option `static_files`, with which a node serves a task's directories before its app.

use serde::{Deserialize, Serialize};

use crate::{Error, OrderBy, Result, excerpt};

/// Each request is compared with all entries.
const ENTRIES_MAX: usize = 32;

/// One entry of the option: `PREFIX=DIRECTORY`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StaticFiles {
    /// The start of a request's path, without a final slash.
    pub prefix: String,
    /// An absolute path in the task, without a final slash. It may be one file's.
    pub directory: String,
}

impl StaticFiles {
    /// The service label of the option.
    pub const LABEL: &'static str = "skep.static_files";

    /// Parses the label's value, whose entries are separated by commas. The longest prefix comes first.
    pub fn parse_list(text: &str) -> Result<Vec<Self>> {
        let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        let mut all = entries.map(Self::parse).collect::<Result<Vec<_>>>()?;
        if all.len() > ENTRIES_MAX {
            let (label, count) = (Self::LABEL, all.len());
            let rule = format!("at most {ENTRIES_MAX} entries, got {count}");
            return Err(
                Error::invalid_option(label, rule).hint("serve a directory that contains several")
            );
        }
        all.order_by_key(|it| std::cmp::Reverse(it.prefix.len()));
        Ok(all)
    }

    fn parse(entry: &str) -> Result<Self> {
        let is_plain = |path: &str| {
            path.is_empty()
                || path.strip_prefix('/').is_some_and(|rest| {
                    rest.split('/').all(|name| !matches!(name, "" | "." | ".."))
                })
        };
        let (prefix, directory) = entry.split_once('=').unwrap_or_default();
        let [short, directory] = [prefix, directory].map(|it| it.trim_end_matches('/'));
        if prefix.is_empty() || directory.is_empty() || !is_plain(short) || !is_plain(directory) {
            return Err(Error::invalid_option(
                Self::LABEL,
                format!(
                    "`{}` must be a path prefix and an absolute directory other than `/`, \
                 such as `/static=/app/static`",
                    excerpt(entry)
                ),
            ));
        }
        Ok(Self { prefix: short.to_owned(), directory: directory.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_have_plain_absolute_paths_and_the_longest_prefix_is_first() {
        let all = StaticFiles::parse_list("/=/www/, /media/=/data").unwrap();
        let all = Vec::from_iter(all.iter().map(|it| (&*it.prefix, &*it.directory)));
        assert_eq!(all, [("/media", "/data"), ("", "/www")]);
        for bad in ["/a", "a=/b", "/a=b", "/a=/", "=/b", "/a=/b/../c", &"/a=/b,".repeat(33)] {
            assert!(StaticFiles::parse_list(bad).is_err(), "{bad}");
        }
    }
}
