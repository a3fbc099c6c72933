//! The settings of nginx that a site stands for. The set is closed: any other setting is a finding.
//!
//! | directive | is in the set |
//! |---|---|
//! | `http`, `server`, `location`, and `include` below `/etc/nginx` | if all that they contain is |
//! | `listen` | for plain HTTP on every address |
//! | `root` | if it is the site's directory, or the site has no file in its location |
//! | `index` with `index.html`, `try_files` that begins with `$uri`, and the [`NEUTRAL`] ones | always |
//! | the [`DIVERTING`] ones, and any other `try_files` | if the site has no file in their location |
//!
//! nginx then serves each of the site's files at its own path, whichever location it chooses.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use regex::bytes::{Regex, RegexBuilder};
use skep_api::excerpt;

use super::nginx::{self, Directive};
use super::{Finding, is_listed};
use crate::diagnostics::Origin;
use crate::formats::normalized;

pub(crate) const DIRECTORY: &str = "/etc/nginx";
/// These do not decide whether a visitor gets a file. No other directive of the set reads a variable.
const NEUTRAL: &str = "absolute_redirect access_log add_header brotli brotli_comp_level brotli_types \
    charset charset_types client_* daemon default_type error_log error_page etag events expires \
    fastcgi_temp_path gzip gzip_buffers gzip_comp_level gzip_disable gzip_http_version \
    gzip_min_length gzip_proxied gzip_types gzip_vary http2 if_modified_since keepalive_* log_format \
    log_not_found map open_file_cache* pid port_in_redirect proxy_* resolver resolver_timeout \
    scgi_temp_path send_timeout sendfile server_name server_name_in_redirect server_tokens set \
    ssl_certificate ssl_certificate_key ssl_ciphers ssl_prefer_server_ciphers ssl_protocols \
    ssl_session_* tcp_nodelay tcp_nopush types types_hash_* upstream user uwsgi_temp_path worker_*";
/// These keep the requests of their location from the files.
const DIVERTING: &str =
    "alias allow deny internal proxy_pass return rewrite stub_status try_files uwsgi_pass";
/// The regular expressions that mean the same to PCRE and to the crate `regex`.
const COMMON_SYNTAX: &str = r"^(?:[\w/.^$|)*+?@,=-]|\((?:\?:|[\w/.^(\[]|\\\.)|\\[./dw-]|\[\^?(?:[\w./](?:-\w)?|\\\.)+-?\]|\{\d+(?:,\d*)?\})*$";
/// The usual ends of a pattern for the hidden files, which a site does not serve either.
const HIDDEN: (&str, &str) = (r"/\.(?!well-known", r") ).* /) /).* \/) \/).*");
/// Each level of blocks and of includes is a recursive call.
const DEPTH_MAX: usize = 16;
/// Files that include each other could otherwise be read any number of times.
const INCLUDES_MAX: usize = 1000;

static COMMON: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(COMMON_SYNTAX).expect("the pattern is valid"));

/// By its path in the container, the name of each file and its text, if that can be read.
pub(crate) type Texts = BTreeMap<PathBuf, (String, Option<String>)>;

#[derive(Default)]
pub(crate) struct Settings {
    pub(crate) findings: Vec<Finding>,
    /// Each directory from which files are served, with the finding in case it is not the site's.
    /// Those of whole servers come first.
    pub(crate) roots: Vec<(PathBuf, Finding)>,
    /// For each location, its root unless it has an `alias`, and the path of all that it may serve.
    pub(crate) served: Vec<(Option<PathBuf>, PathBuf, Finding)>,
    /// The place and name of each directive that changes responses, or sends them from elsewhere.
    pub(crate) unapplied: Vec<(Origin, String)>,
    pub(crate) included: BTreeSet<PathBuf>,
    pub(crate) has_server: bool,
    /// They are those of a single-page app.
    pub(crate) has_fallback: bool,
    /// `location /` passes its requests on.
    pub(crate) is_proxy: bool,
    includes: usize,
}

struct Node<'a> {
    origin: Origin,
    words: Vec<&'a str>,
    children: Vec<Node<'a>>,
}

impl Settings {
    /// `name` and `text` are those of the main file.
    pub(crate) fn read(name: &str, text: &str, others: &Texts) -> Self {
        let mut settings = Self::default();
        let nodes = settings.nodes((name, &nginx::directives(text)), None, others, 0);
        settings.check(&nodes, &[], &Path::new(DIRECTORY).join("html"));
        settings
    }

    /// The directives of a block, with those of the files that it includes.
    fn nodes<'a>(
        &mut self,
        (name, all): (&str, &[Directive<'a>]),
        block: Option<usize>,
        others: &'a Texts,
        depth: usize,
    ) -> Vec<Node<'a>> {
        let mut nodes = Vec::new();
        let inner = all.iter().enumerate().skip(block.map_or(0, |at| at + 1));
        for (at, it) in inner.take_while(|it| it.1.block >= block).filter(|it| it.1.block == block)
        {
            let (origin, words) = (Origin::line(name, it.line), it.words.clone());
            let mut node = Node { origin, words, children: Vec::new() };
            if it.end.is_none() || depth > DEPTH_MAX {
                let text = "the settings are invalid here, or too deeply nested";
                self.findings.push(Finding::new(node.origin, text, node.words.join(" ")));
                continue;
            } else if it.end == Some('{') {
                node.children = self.nodes((name, all), Some(at), others, depth + 1);
            } else if let ["include", path] = it.words[..]
                && let Some(included) = self.include(path, others, depth + 1)
            {
                nodes.extend(included);
                continue;
            }
            nodes.push(node);
        }
        nodes
    }

    /// `None` unless the files are known.
    fn include<'a>(&mut self, path: &str, all: &'a Texts, depth: usize) -> Option<Vec<Node<'a>>> {
        let path = normalized(&Path::new(DIRECTORY).join(path));
        let text = path.to_str().filter(|it| !it.contains(['$', '\\', '[']))?;
        let pattern = glob::Pattern::new(text).ok().filter(|_| path.starts_with(DIRECTORY))?;
        let options = glob::MatchOptions {
            require_literal_separator: true,
            require_literal_leading_dot: true,
            ..glob::MatchOptions::new()
        };
        let found =
            Vec::from_iter(all.iter().filter(|it| pattern.matches_path_with(it.0, options)));
        let is_of_image = text.ends_with("/mime.types") || text.ends_with("_params");
        self.includes += found.len();
        let is_known = !found.is_empty() || is_of_image || text.contains('*');
        (is_known && self.includes <= INCLUDES_MAX).then_some(())?;
        let mut nodes = Vec::new();
        for (path, (name, text)) in found {
            let Some(text) = text else { continue };
            self.included.insert(path.clone());
            nodes.extend(self.nodes((name, &nginx::directives(text)), None, all, depth));
        }
        Some(nodes)
    }

    /// `location` has the words of the innermost one, and `outer` is the root around the block.
    fn check(&mut self, nodes: &[Node<'_>], location: &[&str], outer: &Path) {
        let root = root_of(nodes, outer);
        for node in nodes {
            let name = node.words.first().copied().unwrap_or_default();
            let is_fallback = is_listed("try_files error_page", name);
            self.has_fallback |= is_fallback && node.words.contains(&"/index.html");
            if is_listed("add_header proxy_pass return rewrite uwsgi_pass", name) {
                self.unapplied.push((node.origin.clone(), name.to_owned()));
                self.is_proxy |= name.ends_with("_pass") && is_top(location);
            }
            match node.words[..] {
                ["http"] => self.check(&node.children, location, &root),
                ["server"] | ["location", ..] => self.check_block(node, &root),
                ["root", _] | ["autoindex", "off"] | ["gzip_static", "on" | "off"] => {}
                ["index", ..] if node.words.contains(&"index.html") => {}
                ["listen", address, ref rest @ ..] if is_public(address, rest) => {}
                _ if node.diverts() => {
                    let finding = node.finding("keeps nginx from the site's files", location);
                    if let ["alias", path] = node.words[..] {
                        self.served.push((None, path.into(), finding.clone()));
                    }
                    self.findings.extend(finding.at(location));
                }
                _ if name == "try_files" || is_listed(NEUTRAL, name) => {}
                _ => self.findings.push(node.finding("is not reproduced by a site", location)),
            }
        }
    }

    fn check_block(&mut self, node: &Node<'_>, outer: &Path) {
        let (root, is_server) = (root_of(&node.children, outer), node.words == ["server"]);
        let location = if is_server { &[] } else { &node.words[..] };
        let text = format!(
            "the `root` of `{}` is not the site's directory",
            excerpt(&node.words.join(" "))
        );
        let finding = Finding::new(node.origin.clone(), text, root.display().to_string());
        let is_plain = !node.children.iter().any(Node::diverts);
        self.has_server |= is_server;
        // A server gets the requests that none of its locations takes.
        if !(is_server && node.children.iter().any(|it| is_top(&it.words))) {
            let inner = match nginx::location(location).filter(|_| is_plain) {
                Some(("=", path)) => path,
                Some(("" | "^~", prefix)) => prefix.rsplit_once('/').unwrap_or_default().0,
                _ => "",
            };
            let path = root.join(inner.trim_start_matches('/'));
            self.served.push((Some(root.clone()), path, finding.clone()));
            let tops = self.roots.iter().take_while(|it| it.1.covers("index.html")).count();
            let at = if is_server || is_top(location) { tops } else { self.roots.len() };
            self.roots
                .splice(at..at, finding.at(location).filter(|_| is_plain).map(|it| (root, it)));
        }
        self.check(&node.children, location, outer);
    }
}

impl Node<'_> {
    fn diverts(&self) -> bool {
        !matches!(self.words[..], ["try_files", "$uri", _, ..])
            && self.words.first().is_some_and(|it| is_listed(DIVERTING, it))
    }

    /// Its arguments are not shown, because they may be passwords.
    fn finding(&self, problem: &str, location: &[&str]) -> Finding {
        let name = excerpt(self.words.first().unwrap_or(&";"));
        let text = match location {
            [] => format!("`{name}` {problem}"),
            _ => format!("`{name}` in `{}` {problem}", excerpt(&location.join(" "))),
        };
        Finding::new(self.origin.clone(), text, self.source())
    }

    fn source(&self) -> String {
        self.children.iter().fold(self.words.join(" "), |all, it| all + ";" + &it.source())
    }
}

impl Finding {
    /// Limits it to the paths of a location, or to more. `None` if no request for a file can get there.
    fn at(self, location: &[&str]) -> Option<Self> {
        let is_hidden = |it: &str| {
            it.strip_prefix(HIDDEN.0).is_some_and(|end| HIDDEN.1.split(' ').any(|it| it == end))
        };
        let (modifier, path) = nginx::location(location).unwrap_or_default();
        let pattern = match modifier {
            _ if matches!(location, [_, name] if name.starts_with('@')) => return None,
            "~" | "~*" if is_hidden(path) => return None,
            "~" | "~*" if COMMON.is_match(path.as_bytes()) => path.to_owned(),
            "" | "^~" | "=" if !path.contains(['$', '\\']) => {
                format!("^{}{}", regex::escape(path), if modifier == "=" { "$" } else { "" })
            }
            _ => String::new(),
        };
        let mut builder = RegexBuilder::new(&pattern);
        let paths = builder.unicode(false).case_insensitive(modifier == "~*").build().ok();
        Some(Self { paths, ..self })
    }
}

fn root_of(nodes: &[Node<'_>], outer: &Path) -> PathBuf {
    let own = nodes.iter().find(|it| matches!(it.words[..], ["root", _]));
    own.map_or(outer.to_owned(), |it| normalized(&Path::new(DIRECTORY).join(it.words[1])))
}

/// Whether it is the location of all the requests that no other takes.
fn is_top(location: &[&str]) -> bool {
    matches!(nginx::location(location), Some(("" | "^~", "/")))
}

/// Whether these arguments of `listen` let every visitor in, over plain HTTP.
fn is_public(address: &str, options: &[&str]) -> bool {
    let port = ["*:", "0.0.0.0:", "[::]:"].iter().find_map(|it| address.strip_prefix(it));
    let port = port.unwrap_or(address);
    (port.parse::<u16>().is_ok() || (port.starts_with('$') && port.contains("PORT")))
        && options.iter().all(|it| is_listed("default default_server ipv6only=* reuseport", it))
}
