//! A Dockerfile's instructions, before their variables are replaced.

use parse_dockerfile::{
    Command, Flag, HealthcheckArguments, Instruction as Parsed, JsonOrStringArray, Keyword, Source,
    UnescapedString,
};

use crate::diagnostics::{Error, Result};

pub(crate) const DOCKERFILE: &str = "Dockerfile";
/// Docker's default names, and Podman's.
const NAMES: [&str; 3] = [DOCKERFILE, "dockerfile", "Containerfile"];

/// The file that a build uses unless the user names one.
pub(crate) fn default_name(exists: impl Fn(&str) -> bool) -> Option<&'static str> {
    NAMES.into_iter().find(|name| exists(name))
}

/// Marks an error for which BuildKit would fail too.
pub(crate) const INVALID_HINT: &str =
    "correct the Dockerfile, or set the build argument SKEP_DOCKERFILE=ignore to build without it";
/// The largest known ones have a tenth of it.
const BYTES_MAX: usize = 256 << 10;

#[derive(Clone, Default)]
pub(crate) struct Instruction {
    pub(crate) line: usize,
    /// In upper case.
    pub(crate) name: String,
    pub(crate) options: Vec<(String, String)>,
    /// A command in shell form becomes `/bin/sh -c TEXT`. `ENV` and `ARG` have their text as one word.
    pub(crate) words: Vec<String>,
    /// The here-document of `COPY` or `RUN`, and whether its variables are replaced.
    pub(crate) document: Option<(String, bool)>,
}

impl Instruction {
    pub(crate) fn option(&self, name: &str) -> Option<&str> {
        self.options.iter().find(|it| it.0 == name).map(|it| it.1.as_str())
    }
}

/// `name` is for errors.
pub(crate) fn parse(name: &str, text: &str) -> Result<Vec<Instruction>> {
    let invalid = |reason: String| Error::new(format!("{name}: {reason}")).hint(INVALID_HINT);
    if text.len() > BYTES_MAX {
        return Err(invalid(format!("it has {} bytes, and the limit is {BYTES_MAX}", text.len())));
    }
    // BuildKit trims any white space from the start of a line.
    let trimmed = |line: &str| match line.trim_start_matches([' ', '\t']).starts_with('\u{a0}') {
        true => line.trim_start_matches(|it: char| it != '\n' && it.is_whitespace()).to_owned(),
        false => line.to_owned(),
    };
    let text = &String::from_iter(text.split_inclusive('\n').map(trimmed));
    let file = parse_dockerfile::parse(text).map_err(|it| invalid(it.to_string()))?;
    let escape = file.parser_directives.escape.as_ref().map_or('\\', |it| it.value.value);
    let all = file.instructions.iter().map(|parsed| {
        let mut it = convert(text, escape, parsed)?;
        if escape != '\\'
            && !["RUN", "CMD", "ENTRYPOINT", "HEALTHCHECK"].contains(&it.name.as_str())
        {
            it.words.iter_mut().for_each(|word| *word = with_backslashes(word, escape));
        }
        Some(it)
    });
    all.collect::<Option<_>>().ok_or_else(|| invalid("an instruction is unknown".to_owned()))
}

/// The same word for the usual escape character.
fn with_backslashes(word: &str, escape: char) -> String {
    let (mut text, mut quote, mut chars) = (String::new(), None, word.chars());
    while let Some(next) = chars.next() {
        match (next, quote) {
            (_, Some(open)) if next == open => quote = None,
            (_, Some('\'')) => {}
            ('\'' | '"', None) => quote = Some(next),
            ('\\', _) => text.push(next),
            _ if next == escape => {
                text.extend(['\\'].into_iter().chain(chars.next()));
                continue;
            }
            _ => {}
        }
        text.push(next);
    }
    text
}

fn convert(text: &str, escape: char, parsed: &Parsed<'_>) -> Option<Instruction> {
    let new = |keyword: &Keyword, flags: &[Flag<'_>], words: Vec<String>| Instruction {
        line: text[..keyword.span.start].matches('\n').count() + 1,
        name: text[keyword.span.clone()].to_uppercase(),
        options: flags
            .iter()
            .map(|it| (one(&it.name), it.value.iter().map(one).collect()))
            .collect(),
        words,
        document: None,
    };
    let all = |words: &[UnescapedString<'_>]| Vec::from_iter(words.iter().map(one));
    let command = |command: &Command<'_>| match command {
        Command::Exec(words) => Some(all(&words.value)),
        Command::Shell(line) => Some(in_shell(joined(line.value, escape))),
        _ => None,
    };
    Some(match parsed {
        Parsed::Add(it) => with_sources(new(&it.add, &it.options, vec![one(&it.dest)]), &it.src),
        Parsed::Copy(it) => with_sources(new(&it.copy, &it.options, vec![one(&it.dest)]), &it.src),
        Parsed::Arg(it) => new(&it.arg, &[], vec![one(&it.arguments)]),
        Parsed::Env(it) => new(&it.env, &[], vec![one(&it.arguments)]),
        Parsed::Workdir(it) => new(&it.workdir, &[], vec![one(&it.arguments)]),
        Parsed::Cmd(it) => new(&it.cmd, &[], command(&it.arguments)?),
        Parsed::Entrypoint(it) => new(&it.entrypoint, &[], command(&it.arguments)?),
        Parsed::Expose(it) => new(&it.expose, &[], all(&it.arguments)),
        Parsed::From(it) => {
            let stage = it.as_.iter().map(|(_, name)| one(name).to_lowercase());
            new(&it.from, &[], [one(&it.image)].into_iter().chain(stage).collect())
        }
        Parsed::Healthcheck(it) => match &it.arguments {
            HealthcheckArguments::Cmd { arguments, .. } => {
                new(&it.healthcheck, &it.options, command(arguments)?)
            }
            _ => new(&it.healthcheck, &[], Vec::new()),
        },
        Parsed::Run(it) => match (&it.arguments, it.here_docs.first()) {
            (Command::Shell(line), Some(script))
                if ["", "sh", "bash"].contains(&line.value.trim()) =>
            {
                new(&it.run, &it.options, in_shell(script.value.to_string()))
            }
            _ => Instruction {
                document: Some((
                    it.here_docs.iter().map(|it| it.value.to_string()).collect(),
                    false,
                )),
                ..new(&it.run, &it.options, command(&it.arguments)?)
            },
        },
        Parsed::Volume(it) => match &it.arguments {
            JsonOrStringArray::Json(paths) => new(&it.volume, &[], all(&paths.value)),
            JsonOrStringArray::String(paths) => new(&it.volume, &[], all(paths)),
        },
        Parsed::Label(it) => new(&it.label, &[], Vec::new()),
        Parsed::Maintainer(it) => new(&it.maintainer, &[], Vec::new()),
        Parsed::Onbuild(it) => new(&it.onbuild, &[], Vec::new()),
        Parsed::Shell(it) => new(&it.shell, &[], Vec::new()),
        Parsed::Stopsignal(it) => new(&it.stopsignal, &[], Vec::new()),
        Parsed::User(it) => new(&it.user, &[], Vec::new()),
        _ => return None,
    })
}

fn one(word: &UnescapedString<'_>) -> String {
    word.value.to_string()
}

fn in_shell(script: String) -> Vec<String> {
    vec!["/bin/sh".to_owned(), "-c".to_owned(), script]
}

fn with_sources(mut copy: Instruction, sources: &[Source<'_>]) -> Instruction {
    for source in sources.iter().rev() {
        match source {
            Source::Path(path) => copy.words.insert(0, one(path)),
            Source::HereDoc(text) => copy.document = Some((text.value.to_string(), text.expand)),
            _ => {}
        }
    }
    copy
}

/// The parser leaves continuations, and the comments between them, in a command.
fn joined(text: &str, escape: char) -> String {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    lines.map(|line| line.trim_end().strip_suffix(escape).unwrap_or(line)).collect()
}
