//! Lists, branches and loops.

use super::conditions::fits;
use super::programs::{INERT, is_probe};
use super::{End, Reader, SUCCESS, Scope, State, Usage, is_among, is_argument};
use crate::diagnostics::Result;
use crate::formats::script::{self, Statement};
use crate::formats::script_tree::{self, Loop, NESTING_MAX, Node};

/// Functions and loops can multiply a short script.
const STATEMENTS_MAX: usize = 10_000;
/// Bounds the recursion through scripts and functions.
const CALLS_MAX: usize = 16;

impl Reader<'_> {
    /// Reads a file, or with no `name` a part of the current line.
    pub(super) fn text(&mut self, name: Option<String>, text: &str, scope: Scope) -> Result<End> {
        let (script, origin) = (std::mem::replace(&mut self.script, name), self.origin.clone());
        let node = script_tree::parse(text)
            .ok_or_else(|| self.past_limit(&format!("{NESTING_MAX} levels")))?;
        let end = self.call(text, &node, scope);
        (self.script, self.origin) = (script, origin);
        end
    }

    /// `key` identifies the script or function, which may start itself.
    pub(super) fn call(&mut self, key: &str, body: &Node, scope: Scope) -> Result<End> {
        if self.active.iter().any(|it| it == key) {
            self.refuse("a script that starts itself", "it runs too many scripts".to_owned());
            return Ok(End::Status(None));
        } else if self.active.len() >= CALLS_MAX {
            return Err(self.past_limit(&format!("{CALLS_MAX} nested scripts and functions")));
        }
        self.active.push(key.to_owned());
        let end = self.run(body, scope);
        self.active.pop();
        end
    }

    fn run(&mut self, node: &Node, scope: Scope) -> Result<End> {
        self.count += usize::from(matches!(node, Node::Simple(_)));
        if self.count > STATEMENTS_MAX {
            return Err(self.past_limit(&format!("{STATEMENTS_MAX} statements")));
        }
        let examined = Scope { usage: Usage::Examined, on_exit: Usage::Examined, ..scope };
        let end = match node {
            Node::Simple(it) => self.simple(it, scope)?,
            Node::Subshell(inner) => self.child(scope, |it, scope| it.run(inner, scope))?,
            Node::Sequence(nodes) => return self.sequence(nodes, scope),
            Node::List(parts) => return self.list(parts, scope),
            Node::If(branches) => return self.branch(branches, scope),
            Node::Case(head, arms) => return self.case(head, arms, scope),
            Node::Loop(it) => return self.repeat(it, scope),
            Node::Not(inner) => match self.run(inner, scope.checked(Usage::Examined))? {
                End::Status(it) => return Ok(End::Status(it.map(|it| !it))),
                end => end,
            },
            Node::Redirected(inner, it) => {
                self.locate(it.line);
                self.decline("a redirection");
                self.run(inner, scope.undecided())?;
                End::Status((scope.usage != Usage::Examined).then_some(true))
            }
            Node::Pipe(parts) => {
                for (at, part) in parts.iter().enumerate() {
                    let scope = if at + 1 < parts.len() { examined } else { scope };
                    self.child(scope.undecided(), |it, scope| it.run(part, scope))?;
                }
                self.decline("`|`");
                End::Status((scope.usage != Usage::Examined).then_some(true))
            }
            Node::Background(inner) => {
                let scope = Scope { is_background: true, ..scope.checked(Usage::Ignored) };
                self.child(scope, |it, scope| it.run(inner, scope))?;
                self.decline("`&`");
                SUCCESS
            }
            Node::Function(name, body) => {
                self.state.functions.insert(name.clone(), body.clone());
                SUCCESS
            }
            Node::Unreadable(line) => {
                self.locate(*line);
                self.decline("a command that Skep cannot read");
                End::Status(None)
            }
        };
        Ok(match end {
            End::Status(status) if status != Some(true) && self.is_strict(scope) => {
                self.fail(status.is_some(), scope)
            }
            end => end,
        })
    }

    pub(super) fn is_strict(&self, scope: Scope) -> bool {
        self.state.options.contains(&'e') && !scope.is_exempt
    }

    /// The shell ends with an error here, or may. Only an undecided branch ends for the reader too,
    /// which still has to find the server.
    pub(super) fn fail(&mut self, is_sure: bool, scope: Scope) -> End {
        let is_decided = is_sure && !scope.is_undecided;
        if is_decided {
            self.decline("a failure");
        }
        self.doubt("a failure");
        let is_tolerated = self.world.build.is_some() || scope.is_waiting;
        self.may_have_left |= is_decided || !is_tolerated || scope.on_exit != Usage::Fatal;
        if is_sure && !is_decided { End::Exit(Some(false)) } else { SUCCESS }
    }

    /// Reads a process whose state ends with it.
    pub(super) fn child(
        &mut self,
        scope: Scope,
        read: impl FnOnce(&mut Self, Scope) -> Result<End>,
    ) -> Result<End> {
        let usage = if self.is_strict(scope) { scope.on_exit } else { scope.usage };
        let (outer, had_left) = (self.state.clone(), self.may_have_left);
        let status = read(self, Scope { usage, on_exit: usage.inner(), ..scope })?.status();
        self.state = outer;
        Ok(End::Status(status.filter(|_| had_left == self.may_have_left)))
    }

    /// Reads a branch that may not run. Afterwards, the variables that it has changed are unknown.
    fn perhaps(&mut self, node: &Node, scope: Scope) -> Result<End> {
        let before = self.state.clone();
        let end = self.run(node, scope.undecided())?;
        let State { variables, exported, functions, options, directory, .. } =
            std::mem::replace(&mut self.state, before);
        if !matches!(end, End::Status(_)) {
            self.may_have_left |= end != End::Exit(Some(false));
            return Ok(end);
        }
        let state = &mut self.state;
        let names = variables.keys().chain(state.variables.keys());
        let changed = names.filter(|it| variables.get(*it) != state.variables.get(*it));
        let changed = Vec::from_iter(changed.cloned());
        // The first arguments and directory stay, because they usually lead to the server.
        self.may_have_left |= changed.iter().any(|it| is_argument(it))
            || (&options, &directory) != (&state.options, &state.directory)
            || functions.len() != state.functions.len();
        changed.iter().filter(|it| !is_argument(it)).for_each(|it| state.set(it, None));
        state.exported.extend(exported);
        state.functions.extend(functions);
        Ok(end)
    }

    fn sequence(&mut self, nodes: &[Node], scope: Scope) -> Result<End> {
        let mut end = SUCCESS;
        for (at, node) in nodes.iter().enumerate() {
            let usage = if at + 1 == nodes.len() { scope.usage } else { Usage::Ignored };
            let is_chained = scope.is_chained
                || (at > 0 && self.is_strict(scope) && scope.on_exit != Usage::Fatal);
            end = self.run(node, Scope { usage, is_chained, ..scope })?;
            if !matches!(end, End::Status(_)) {
                break;
            }
        }
        Ok(end)
    }

    fn list(&mut self, parts: &[(Node, &'static str)], scope: Scope) -> Result<End> {
        let (mut status, mut wanted) = (Some(true), true);
        for (at, (node, joint)) in parts.iter().enumerate() {
            let handler = parts[at..].windows(2).find(|it| it[0].1 == "||").map(|it| &it[1]);
            let own = match handler {
                _ if at + 1 == parts.len() => scope,
                None => scope.checked(scope.usage.inner()),
                Some((next, _)) if self.gives_up(next, true) => scope.checked(scope.on_exit),
                Some((next, "")) if self.is_inert(next) && *joint == "||" => {
                    scope.checked(Usage::Ignored)
                }
                Some((next, "")) if self.is_inert(next) => scope.checked(Usage::Chained),
                Some(_) => scope.checked(Usage::Examined),
            };
            let own = Scope { is_chained: scope.is_chained || at > 0, ..own };
            if status == Some(wanted) {
                match self.run(node, own)? {
                    End::Status(it) => status = it,
                    end => return Ok(end),
                }
            } else if status.is_none() {
                if !wanted {
                    self.decline("`||`");
                }
                // Only the other path goes on, or both have the same status.
                let end = self.perhaps(node, own)?;
                let is_same = !matches!(end, End::Status(it) if it != Some(!wanted));
                status = is_same.then_some(!wanted);
            }
            wanted = *joint != "||";
        }
        Ok(End::Status(status))
    }

    fn branch(&mut self, branches: &[(Node, Node)], scope: Scope) -> Result<End> {
        let mut is_open = false;
        for (condition, body) in branches {
            let tested = Scope { is_undecided: scope.is_undecided || is_open, ..scope };
            match self.run(condition, tested.checked(Usage::Examined))? {
                End::Status(Some(false)) => {}
                End::Status(Some(true)) if !is_open => return self.run(body, scope),
                End::Status(holds) => {
                    is_open = true;
                    self.decline("an undecided `if`");
                    self.perhaps(body, scope)?;
                    if holds.is_some() {
                        break;
                    }
                }
                end => return Ok(end),
            }
        }
        Ok(End::Status((!is_open).then_some(true)))
    }

    fn case(
        &mut self,
        head: &Statement,
        arms: &[(Vec<String>, Node)],
        scope: Scope,
    ) -> Result<End> {
        self.locate(head.line);
        self.expand(&head.words, scope)?;
        let (subject, mut is_open) = (head.words.get(1).and_then(|it| self.state.value(it)), false);
        for (patterns, body) in arms {
            let mut all = Vec::new();
            for pattern in patterns {
                // A shell expands no pattern after the first that matches.
                if !all.contains(&Some(true)) {
                    self.expand(std::slice::from_ref(pattern), scope)?;
                    all.push(fits(subject.as_deref(), pattern, &self.state));
                }
            }
            if all.contains(&Some(true)) && !is_open {
                return self.run(body, scope);
            } else if all.iter().any(|it| *it != Some(false)) {
                is_open = true;
                self.decline("an undecided `case`");
                self.perhaps(body, scope)?;
            }
        }
        Ok(End::Status((!is_open).then_some(true)))
    }

    fn repeat(&mut self, it: &Loop, scope: Scope) -> Result<End> {
        self.locate(it.head.line);
        let name = it.head.words.get(1).map_or("", String::as_str);
        let items = it.head.words.get(3..).and_then(|words| {
            let words = words.iter().map(|word| script::arguments(word, &self.state.variables));
            Some(words.collect::<Option<Vec<_>>>()?.concat())
        });
        self.expand(&it.head.words, scope)?;
        if let Some(items) = items.filter(|_| !it.sleeps) {
            let mut end = SUCCESS;
            for item in items {
                self.assign_value(name, Some(&item));
                end = self.run(&it.body, scope)?;
                if !matches!(end, End::Status(_)) {
                    break;
                }
            }
            return Ok(end);
        }
        let is_waiting = it.sleeps && matches!(scope.usage, Usage::Fatal | Usage::Ignored);
        let awaited = match (it.head.words[0].as_str(), only(&it.condition)) {
            ("until", node) => Some(node),
            ("while", Node::Not(node)) => Some(&**node),
            _ => None,
        };
        let awaited = awaited.filter(|_| it.sleeps);
        if let Some(node @ Node::Simple(probe)) = awaited
            && (probe.files.is_empty() && is_probe(&probe.words) && self.is_inert(&it.body))
        {
            let doubt = self.reading.doubt.clone();
            self.run(node, scope.checked(Usage::Awaited))?;
            self.reading.doubt = doubt;
            return Ok(SUCCESS);
        }
        self.decline("a loop");
        let scope = Scope { is_repeated: true, is_waiting, ..scope.undecided() };
        self.state.set(name, None);
        // A later round has the variables that an earlier one has changed.
        let start = self.reading.commands.len();
        for _ in 0..2 {
            self.reading.commands.truncate(start);
            match awaited.filter(|_| is_waiting) {
                Some(node) => self.perhaps(node, scope.checked(Usage::Awaited))?,
                None => self.perhaps(&it.condition, scope.checked(Usage::Examined))?,
            };
            self.perhaps(&it.body, Scope { usage: Usage::Ignored, ..scope })?;
        }
        Ok(End::Status(is_waiting.then_some(true)))
    }

    /// Whether it succeeds, and only prints or sleeps.
    fn is_inert(&self, node: &Node) -> bool {
        match node {
            Node::Sequence(nodes) => nodes.iter().all(|it| self.is_inert(it)),
            Node::Simple(it) => {
                is_among(INERT, &it.words[0])
                    && !self.state.functions.contains_key(&it.words[0])
                    && it.files.is_empty()
                    && !it.words.iter().any(|word| word.contains('`') || word.contains("$("))
            }
            _ => false,
        }
    }

    /// Whether it only prints, and ends the shell with an error.
    fn gives_up(&self, node: &Node, may_call: bool) -> bool {
        match node {
            Node::Sequence(nodes) => nodes.split_last().is_some_and(|(last, rest)| {
                rest.iter().all(|it| self.is_inert(it)) && self.gives_up(last, may_call)
            }),
            Node::Simple(it) => match (self.state.functions.get(&it.words[0]), &it.words[..]) {
                (Some(body), _) => may_call && self.gives_up(body, false),
                (None, [name, code]) => name == "exit" && (code == "$?" || is_failure(code)),
                (None, words) => may_call && words == ["exit"],
            },
            _ => false,
        }
    }
}

fn is_failure(code: &str) -> bool {
    code.parse::<u8>().is_ok_and(|it| it > 0)
}

fn only(node: &Node) -> &Node {
    match node {
        Node::Sequence(nodes) if nodes.len() == 1 => &nodes[0],
        _ => node,
    }
}
