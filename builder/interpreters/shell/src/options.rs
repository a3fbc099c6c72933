//! Reads a utility's options, and refuses those that it does not have.

use std::io;

/// The options of a utility, separated by spaces. Each has its names separated by `|`, and ends in `=`
/// if it takes a value, or in `?` if it may have one attached. A leading `+` ends them at the first operand.
pub type Spec = &'static str;

#[derive(Default)]
pub struct Options {
    /// Each option under its first name, with its value.
    given: Vec<(&'static str, String)>,
    pub operands: Vec<String>,
}

impl Options {
    pub fn parse(spec: Spec, args: &[String]) -> io::Result<Self> {
        let (mut options, mut args) = (Self::default(), args.iter());
        while let Some(arg) = args.next() {
            if arg == "--" {
                break;
            } else if let Some(long) = arg.strip_prefix("--") {
                let (name, value) =
                    long.split_once('=').map_or((long, None), |it| (it.0, Some(it.1)));
                if !options.add(spec, &format!("--{name}"), value, &mut args)? && value.is_some() {
                    return Err(usage(format!("the option --{name} takes no value")));
                }
            } else if arg.len() > 1 && arg.starts_with('-') {
                for (at, letter) in arg.char_indices().skip(1) {
                    let rest = Some(&arg[at + letter.len_utf8()..]).filter(|it| !it.is_empty());
                    if options.add(spec, &format!("-{letter}"), rest, &mut args)? {
                        break;
                    }
                }
            } else {
                options.operands.push(arg.clone());
                if spec.starts_with('+') {
                    break;
                }
            }
        }
        options.operands.extend(args.cloned());
        Ok(options)
    }

    /// Returns whether the option has taken a value.
    fn add<'a>(
        &mut self,
        spec: Spec,
        written: &str,
        attached: Option<&str>,
        rest: &mut impl Iterator<Item = &'a String>,
    ) -> io::Result<bool> {
        let dashed = |name: &str| format!("{}{name}", if name.len() > 1 { "--" } else { "-" });
        let names = |option: Spec| option.trim_matches(['+', '=', '?']).split('|');
        let mut all = spec.split(' ').filter(|option| !matches!(*option, "" | "+"));
        let known = Vec::from_iter(all.clone().filter_map(|it| names(it).next()).map(dashed));
        let Some(option) = all.find(|it| names(it).any(|name| dashed(name) == written)) else {
            let known = if known.is_empty() { "none".to_owned() } else { known.join(" ") };
            return Err(unsupported(format!(
                "the option {written} is not supported; it has {known}"
            )));
        };
        let value = match option.ends_with('=') {
            true => attached.or_else(|| rest.next().map(String::as_str)),
            false => Some(attached.filter(|_| option.ends_with('?')).unwrap_or_default()),
        };
        let value = value.ok_or_else(|| usage(format!("the option {written} needs a value")))?;
        self.given.push((names(option).next().unwrap_or_default(), value.to_owned()));
        Ok(option.ends_with(['=', '?']))
    }

    pub fn all(&self, name: &str) -> Vec<&str> {
        self.given.iter().filter(|it| it.0 == name).map(|it| it.1.as_str()).collect()
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.all(name).pop()
    }

    /// The last of several options that override each other, and its value.
    pub fn last_of(&self, names: &[&str]) -> Option<(&str, &str)> {
        self.given.iter().rfind(|it| names.contains(&it.0)).map(|it| (it.0, it.1.as_str()))
    }

    /// The options as arguments again, if the first name of each is a letter.
    pub fn short_forms(&self) -> Vec<String> {
        self.given.iter().map(|(name, value)| format!("-{name}{value}")).collect()
    }

    pub fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    pub fn number<T: std::str::FromStr>(&self, name: &str) -> io::Result<Option<T>> {
        let parse =
            |text: &str| text.parse().map_err(|_| usage(format!("`{text}` is not a number")));
        self.get(name).map(parse).transpose()
    }

    pub fn seconds(&self, name: &str) -> io::Result<Option<std::time::Duration>> {
        let seconds = self.number::<f64>(name)?.filter(|seconds| *seconds > 0.0);
        Ok(seconds.map(|seconds| std::time::Duration::from_secs_f64(seconds.min(1e9))))
    }
}

/// What the real utility can do, and this one cannot.
pub fn unsupported(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, message.into())
}

/// A mistake in a command line, for which a utility exits with 2.
pub fn usage(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, message.into())
}
