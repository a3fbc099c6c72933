//! From text to a tree: YAML as Go's yaml.v3 reads it, with the lines kept for error messages.
//!
//! Only the first document of a text counts, as with Go's `Unmarshal`. Anchors are expanded and
//! merge keys (`<<`) are merged here, so that later stages see neither.
//!
//! The parser is saphyr-parser, which reports lines and distinguishes `0444` from `"0444"`.

mod indentation;
pub(crate) mod spaces;

use std::collections::BTreeMap;

use saphyr_parser::{Event, Parser, ScalarStyle, ScanError, Span, StrInput, Tag};
use serde_json::{Map, Value};

use self::spaces::UnusualSpaces;
use crate::ComposeError;
use crate::path;
use crate::scalar::{self, Scalar};

/// How big a file may be. Real stacks have a few KB; configs and secrets are files of their own.
const FILE_BYTES_MAX: usize = 4 << 20;
/// How many nodes a file may have once its aliases are expanded, so that nine lines of nested
/// aliases ("a billion laughs") cost nothing. Real stacks have a few thousand.
const NODES_MAX: usize = 200_000;
/// How deep nodes may be nested. The schema itself is eight deep; the rest is room for `x-` keys.
/// It bounds the recursion of everything that walks a tree.
const DEPTH_MAX: usize = 64;
/// How much text a file may hold once its aliases are expanded: four times the largest file.
const EXPANDED_BYTES_MAX: usize = 16 << 20;
/// How many of YAML's punctuation characters a file may have. The scanner queues a token for each in
/// a flow collection before it reports the first node, so [`NODES_MAX`] would come too late.
const INDICATORS_MAX: usize = 500_000;
/// How long the keys that lead to a value may be together: later stages copy the path per value.
const PATH_BYTES_MAX: usize = 2048;
/// How many `!reset` and `!override` tags a file may have: each merge visits all of them.
const MARKS_MAX: usize = 2000;
/// How many duplicate keys an error lists.
const DUPLICATES_MAX: usize = 100;

/// A node of a file, with where it starts.
#[derive(Debug, Clone)]
pub(crate) struct Node {
    pub(crate) at: Position,
    mark: Option<Mark>,
    content: Content,
}

/// A place in a text, both from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub(crate) line: usize,
    pub(crate) column: usize,
}

impl Position {
    /// The parser counts columns from 0.
    fn of(marker: &saphyr_parser::Marker) -> Self {
        Self { line: marker.line(), column: marker.col() + 1 }
    }
}

/// A tag that controls how a value merges with an earlier file's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mark {
    /// `!reset`: removes both the earlier value and this one.
    Reset,
    /// `!override`: replaces the earlier value without merging.
    Override,
}

impl Mark {
    fn of(tag: Option<&Tag>) -> Option<Self> {
        let tag = tag.filter(|tag| !tag.is_yaml_core_schema())?;
        match tag.suffix.as_str() {
            "reset" => Some(Self::Reset),
            "override" => Some(Self::Override),
            _ => None,
        }
    }
}

#[derive(Debug, Clone)]
enum Content {
    Scalar(Value),
    List(Vec<Node>),
    Mapping(Vec<(Key, Node)>),
}

#[derive(Debug, Clone)]
struct Key {
    at: Position,
    name: KeyName,
}

#[derive(Debug, Clone, PartialEq)]
enum KeyName {
    Text(String),
    /// A plain `<<`.
    Merge,
    /// Anything else, as Go writes it; refused once its path is known.
    Other(String),
}

impl Node {
    /// The plain tree, without lines.
    pub(crate) fn value(&self) -> Value {
        match &self.content {
            Content::Scalar(value) => value.clone(),
            Content::List(items) => Value::Array(items.iter().map(Self::value).collect()),
            Content::Mapping(entries) => {
                let map = entries.iter().filter_map(|(key, node)| match &key.name {
                    KeyName::Text(name) => Some((name.clone(), node.value())),
                    _ => None,
                });
                Value::Object(map.collect::<Map<_, _>>())
            }
        }
    }

    /// Where the values with a mark are.
    pub(crate) fn marks(&self) -> BTreeMap<Vec<String>, Mark> {
        let mut out = BTreeMap::new();
        self.collect_marks(&mut Vec::new(), &mut out);
        out
    }

    fn collect_marks(&self, path: &mut Vec<String>, out: &mut BTreeMap<Vec<String>, Mark>) {
        if let Some(mark) = self.mark {
            out.insert(path.clone(), mark);
        }
        match &self.content {
            Content::Scalar(_) => {}
            Content::List(items) => {
                for (index, item) in items.iter().enumerate() {
                    path.push(index.to_string());
                    item.collect_marks(path, out);
                    path.pop();
                }
            }
            Content::Mapping(entries) => {
                for (key, node) in entries {
                    let KeyName::Text(name) = &key.name else { continue };
                    path.push(name.clone());
                    node.collect_marks(path, out);
                    path.pop();
                }
            }
        }
    }

    /// The location of the path's longest existing prefix, and that prefix's length.
    pub(crate) fn find(&self, path: &[String]) -> (Position, usize) {
        let mut node = self;
        let mut spot = self.at;
        for (depth, part) in path.iter().enumerate() {
            let next = match &node.content {
                Content::Mapping(entries) => entries
                    .iter()
                    .find(|(key, _)| matches!(&key.name, KeyName::Text(name) if name == part))
                    .map(|(key, node)| (key.at, node)),
                Content::List(items) => part
                    .parse::<usize>()
                    .ok()
                    .and_then(|index| items.get(index))
                    .map(|node| (node.at, node)),
                Content::Scalar(_) => None,
            };
            let Some((next_spot, next_node)) = next else { return (spot, depth) };
            (spot, node) = (next_spot, next_node);
        }
        (spot, path.len())
    }
}

/// Reads a file's text; its top level must be a mapping.
pub(crate) fn parse(text: &str) -> Result<Node, ComposeError> {
    if text.len() > FILE_BYTES_MAX {
        let (size, max) = (text.len(), FILE_BYTES_MAX);
        return Err(ComposeError::new(format!(
            "a compose file may have at most {max} bytes, got {size}"
        )));
    }
    if text.bytes().filter(|byte| b",:[]{}?&*!#'\"".contains(byte)).count() > INDICATORS_MAX {
        let message =
            format!("a compose file may have at most {INDICATORS_MAX} punctuation characters");
        return Err(ComposeError::new(message).hint("move inline content into files"));
    }
    // A byte order mark is not part of the text.
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    if text.trim_start().starts_with("```") {
        return Err(ComposeError::new("yaml: the file begins with a Markdown code fence")
            .hint("remove the lines with ``` at the start and the end"));
    }
    let mut reader = Reader::new(text);
    let root = reader.document().map_err(|error| at_tab(error, text));
    if root.is_err()
        && let Some(text) = indentation::corrected(text)
    {
        return parse(&text);
    }
    let error_line = root.as_ref().err().and_then(|error| error.line);
    reader.spaces.check(error_line.unwrap_or(reader.line))?;
    let root = root?;
    if !reader.duplicates.is_empty() {
        return Err(duplicate_keys(&reader.duplicates));
    }
    match root {
        Some(root) if matches!(root.content, Content::Mapping(_)) => {
            check_keys(&root, &mut Vec::new(), &mut 0)?;
            Ok(root)
        }
        _ => Err(ComposeError::new("top-level object must be a mapping")
            .hint("a compose file starts with keys such as `services:`")),
    }
}

struct Reader<'text> {
    parser: Parser<'text, StrInput<'text>>,
    /// Finished nodes with an anchor, by its number, and their sizes.
    anchors: BTreeMap<usize, (Node, Size)>,
    size: Size,
    duplicates: Vec<Duplicate>,
    spaces: UnusualSpaces,
    /// The line on which the last event ended.
    line: usize,
}

/// The size of a tree with its aliases expanded.
#[derive(Clone, Copy, Default)]
struct Size {
    nodes: usize,
    bytes: usize,
}

struct Duplicate {
    key: String,
    at: Position,
    first_line: usize,
}

impl<'text> Reader<'text> {
    fn new(text: &'text str) -> Self {
        Self {
            parser: Parser::new_from_str(text),
            anchors: BTreeMap::new(),
            size: Size::default(),
            spaces: UnusualSpaces::find(text),
            line: 0,
            duplicates: Vec::new(),
        }
    }

    /// The first document's root; none if there is no document.
    fn document(&mut self) -> Result<Option<Node>, ComposeError> {
        loop {
            match self.next()? {
                (Event::StreamEnd, _) => return Ok(None),
                (Event::Nothing | Event::StreamStart | Event::DocumentStart(_), _) => {}
                (event, span) => return self.node(event, span, 1).map(Some),
            }
        }
    }

    fn next(&mut self) -> Result<(Event<'text>, Span), ComposeError> {
        match self.parser.next_event() {
            Some(Ok((event, span))) => {
                if matches!(event, Event::Scalar(_, style, ..) if style != ScalarStyle::Plain) {
                    self.spaces.allow(Position::of(&span.start), Position::of(&span.end));
                }
                self.line = span.end.line();
                Ok((event, span))
            }
            Some(Err(error)) => Err(syntax_error(&error)),
            None => Ok((Event::StreamEnd, Span::default())),
        }
    }

    fn node(
        &mut self,
        event: Event<'text>,
        span: Span,
        depth: usize,
    ) -> Result<Node, ComposeError> {
        let at = Position::of(&span.start);
        let before = self.size;
        let bytes = if let Event::Scalar(text, ..) = &event { text.len() } else { 0 };
        self.count(Size { nodes: 1, bytes }, at)?;
        if depth > DEPTH_MAX {
            return Err(
                ComposeError::new(format!("yaml: exceeded max depth of {DEPTH_MAX}")).on(at)
            );
        }
        let (anchor, mark, content) = match event {
            Event::Alias(id) => return self.alias(id, at, depth),
            Event::Scalar(text, style, anchor, tag) => {
                let value = scalar_value(&text, style, tag.as_deref(), at)?;
                (anchor, Mark::of(tag.as_deref()), Content::Scalar(value))
            }
            Event::SequenceStart(anchor, tag) => {
                (anchor, Mark::of(tag.as_deref()), self.list(depth)?)
            }
            Event::MappingStart(anchor, tag) => {
                (anchor, Mark::of(tag.as_deref()), self.mapping(depth)?)
            }
            _ => return Err(ComposeError::new("yaml: unexpected end").on(at)),
        };
        let node = Node { at, mark, content };
        if anchor != 0 {
            // The copy counts as well: anchors inside anchors are copied once a level.
            let size = Size {
                nodes: self.size.nodes - before.nodes,
                bytes: self.size.bytes - before.bytes,
            };
            self.count(size, at)?;
            self.anchors.insert(anchor, (node.clone(), size));
        }
        Ok(node)
    }

    /// What an alias stands for. An alias of a node that is still being read would have no end.
    fn alias(&mut self, id: usize, at: Position, depth: usize) -> Result<Node, ComposeError> {
        let itself = || ComposeError::new("yaml: an anchor's value contains itself").on(at);
        let size = self.anchors.get(&id).map(|(_, size)| *size).ok_or_else(itself)?;
        self.count(size, at)?;
        let mut node = self.anchors.get(&id).map(|(node, _)| node.clone()).ok_or_else(itself)?;
        if depth + height(&node) > DEPTH_MAX + 1 {
            return Err(
                ComposeError::new(format!("yaml: exceeded max depth of {DEPTH_MAX}")).on(at)
            );
        }
        node.at = at;
        Ok(node)
    }

    fn count(&mut self, size: Size, at: Position) -> Result<(), ComposeError> {
        self.size.nodes += size.nodes;
        self.size.bytes += size.bytes;
        if self.size.bytes > EXPANDED_BYTES_MAX {
            let message =
                format!("yaml: aliases may expand a file to at most {EXPANDED_BYTES_MAX} bytes");
            return Err(ComposeError::new(message).hint("put long text into a config").on(at));
        }
        if self.size.nodes > NODES_MAX {
            return Err(ComposeError::new("yaml: document contains excessive aliasing")
                .hint(format!("a compose file may have at most {NODES_MAX} values"))
                .on(at));
        }
        Ok(())
    }

    fn list(&mut self, depth: usize) -> Result<Content, ComposeError> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd, _) => return Ok(Content::List(items)),
                (event, span) => items.push(self.node(event, span, depth + 1)?),
            }
        }
    }

    fn mapping(&mut self, depth: usize) -> Result<Content, ComposeError> {
        let mut entries: Vec<(Key, Node)> = Vec::new();
        let mut seen: BTreeMap<String, usize> = BTreeMap::new();
        loop {
            let (event, span) = self.next()?;
            if event == Event::MappingEnd {
                break;
            }
            let key = self.key(event, span, depth)?;
            if let Some(text) = key.name.text() {
                if let Some(&first_line) = seen.get(text) {
                    let key_text = text.to_owned();
                    self.duplicates.push(Duplicate { key: key_text, at: key.at, first_line });
                } else {
                    seen.insert(text.to_owned(), key.at.line);
                }
            }
            let (event, span) = self.next()?;
            let value = self.node(event, span, depth + 1)?;
            entries.push((key, value));
        }
        merge_entries(entries).map(Content::Mapping)
    }

    fn key(&mut self, event: Event<'text>, span: Span, depth: usize) -> Result<Key, ComposeError> {
        let plain_merge = matches!(
            &event,
            Event::Scalar(text, ScalarStyle::Plain, _, None) if text == "<<"
        );
        let node = self.node(event, span, depth + 1)?;
        let name = match node.content {
            Content::Scalar(Value::String(_)) if plain_merge => KeyName::Merge,
            Content::Scalar(Value::String(text)) => KeyName::Text(text),
            Content::Scalar(Value::Null) => KeyName::Other("interface {}(nil)".to_owned()),
            Content::Scalar(value) => KeyName::Other(value.to_string()),
            Content::List(_) | Content::Mapping(_) => KeyName::Other(COLLECTION_KEY.to_owned()),
        };
        Ok(Key { at: node.at, name })
    }
}

impl KeyName {
    fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text) | Self::Other(text) => Some(text),
            Self::Merge => Some("<<"),
        }
    }
}

/// How deep a node's tree is, itself included. Aliases were checked when they were expanded, so
/// this never recurses deeper than [`DEPTH_MAX`].
fn height(node: &Node) -> usize {
    1 + match &node.content {
        Content::Scalar(_) => 0,
        Content::List(items) => items.iter().map(height).max().unwrap_or(0),
        Content::Mapping(entries) => entries.iter().map(|(_, n)| height(n)).max().unwrap_or(0),
    }
}

/// Appends the `<<` entries to a mapping's own keys: those always win, and of several mappings in a
/// list the first does.
fn merge_entries(entries: Vec<(Key, Node)>) -> Result<Vec<(Key, Node)>, ComposeError> {
    let (merges, mut own): (Vec<_>, Vec<_>) =
        entries.into_iter().partition(|(key, _)| key.name == KeyName::Merge);
    if merges.is_empty() {
        return Ok(own);
    }
    let wrong = |at| {
        ComposeError::new("yaml: map merge requires map or sequence of maps as the value").on(at)
    };
    let mut seen: std::collections::BTreeSet<String> =
        own.iter().filter_map(|(key, _)| key.name.text().map(str::to_owned)).collect();
    for (key, node) in merges {
        let sources = match node.content {
            Content::List(items) => items,
            content => vec![Node { at: node.at, mark: None, content }],
        };
        for source in sources {
            let Content::Mapping(entries) = source.content else { return Err(wrong(key.at)) };
            for (key, node) in entries {
                if key.name.text().is_some_and(|name| seen.insert(name.to_owned())) {
                    own.push((key, node));
                }
            }
        }
    }
    Ok(own)
}

fn scalar_value(
    text: &str,
    style: ScalarStyle,
    tag: Option<&Tag>,
    at: Position,
) -> Result<Value, ComposeError> {
    let core = tag.filter(|tag| tag.is_yaml_core_schema()).map(|tag| tag.suffix.as_str());
    let resolved = match core {
        Some("str" | "binary" | "timestamp") => Scalar::Text,
        Some("int" | "float" | "bool" | "null") => scalar::resolve(text),
        // Other tags, including `!`, mean nothing in a compose file.
        _ if tag.is_some() || style != ScalarStyle::Plain => Scalar::Text,
        _ => scalar::resolve(text),
    };
    let tag_fits = match (core, &resolved) {
        (Some("int" | "float"), Scalar::Number(_) | Scalar::NotFinite)
        | (Some("bool"), Scalar::Bool(_))
        | (Some("null"), Scalar::Null) => true,
        (Some("int" | "float" | "bool" | "null"), _) => false,
        _ => true,
    };
    if let (false, Some(core)) = (tag_fits, core) {
        let text = format!("yaml: cannot decode !!str `{text}` as a !!{core}");
        return Err(ComposeError::new(text).on(at));
    }
    resolved.into_value(text).ok_or_else(|| {
        ComposeError::new(format!("{text} is not a number that a compose file can hold")).on(at)
    })
}

/// Refuses keys that are not text, as Docker does, with where they stand.
/// Also enforces [`PATH_BYTES_MAX`] and [`MARKS_MAX`].
fn check_keys(node: &Node, path: &mut Vec<String>, marks: &mut usize) -> Result<(), ComposeError> {
    if path.iter().map(String::len).sum::<usize>() > PATH_BYTES_MAX {
        let message = format!("a key and its parent keys may have at most {PATH_BYTES_MAX} bytes");
        return Err(ComposeError::new(message).on(node.at));
    }
    *marks += usize::from(node.mark.is_some());
    if *marks > MARKS_MAX {
        let message = format!("a file may have at most {MARKS_MAX} `!reset` and `!override` tags");
        return Err(ComposeError::new(message).on(node.at));
    }
    match &node.content {
        Content::Scalar(_) => {}
        Content::List(items) => {
            for (index, item) in items.iter().enumerate() {
                path.push(index.to_string());
                check_keys(item, path, marks)?;
                path.pop();
            }
        }
        Content::Mapping(entries) => {
            for (key, node) in entries {
                let KeyName::Text(name) = &key.name else { return Err(other_key(key, path)) };
                path.push(name.clone());
                check_keys(node, path, marks)?;
                path.pop();
            }
        }
    }
    Ok(())
}

/// Names a non-scalar key in messages.
const COLLECTION_KEY: &str = "a list or a map";

fn other_key(key: &Key, path: &[String]) -> ComposeError {
    let place = match path {
        [] => "at top level".to_owned(),
        _ => format!("in {}", path::display(path)),
    };
    let text = key.name.text().unwrap_or_default();
    ComposeError::new(format!("non-string key {place}: {text}"))
        .hint(match text == COLLECTION_KEY {
            true => "a key must be text; put it in quotes if it has brackets or braces".to_owned(),
            false => format!("put it in quotes: \"{text}\""),
        })
        .on(key.at)
}

fn duplicate_keys(duplicates: &[Duplicate]) -> ComposeError {
    let mut text = "yaml: unmarshal errors:".to_owned();
    for Duplicate { key, at, first_line } in duplicates.iter().take(DUPLICATES_MAX) {
        let line = at.line;
        text.push_str(&format!(
            "\n  line {line}: mapping key {key:?} already defined at line {first_line}"
        ));
    }
    let at = duplicates.first().map_or(Position { line: 1, column: 1 }, |duplicate| duplicate.at);
    ComposeError::new(text).on(at)
}

const NO_TABS: &str = "indent with spaces, not with tabs";

/// The scanner reports a tab at the value before it, which may be on an earlier line.
fn at_tab(error: ComposeError, text: &str) -> ComposeError {
    let Some(from) = error.line.filter(|_| error.hint.as_deref() == Some(NO_TABS)) else {
        return error;
    };
    let mut lines = text.lines().zip(1..).skip(from.saturating_sub(1));
    let Some((_, line)) = lines.find(|(it, _)| it.trim_start_matches(' ').starts_with('\t')) else {
        return error;
    };
    let message = error.message.replacen(&format!("line {from}"), &format!("line {line}"), 1);
    ComposeError { message, ..error }.on(Position { line, column: 1 })
}

fn syntax_error(error: &ScanError) -> ComposeError {
    let at = Position::of(error.marker());
    if error.info().contains("recursion limit") {
        return ComposeError::new(format!("yaml: exceeded max depth of {DEPTH_MAX}")).on(at);
    }
    let line = at.line;
    let hint = match error.info() {
        info if info.contains("tab") => Some(NO_TABS),
        info if info.contains("mapping values are not allowed") => {
            Some("put a value that contains `: ` in quotes")
        }
        _ => None,
    };
    let out = ComposeError::new(format!("yaml: line {line}: {}", error.info())).on(at);
    match hint {
        Some(hint) => out.hint(hint),
        None => out,
    }
}

#[cfg(test)]
mod tests;
