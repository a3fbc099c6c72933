//! Rendering: a walk over the tree with the data.

use serde_json::Value;

use crate::TemplateError;
use crate::error::{column_of, line_of};
use crate::format::display;
use crate::functions::{self, Function, call};
use crate::parse::{Branch, Command, Expr, ExprKind, Node, Pipe, Span};
use crate::value::{Val, heap_bytes, type_name};

/// The longest text that a template may produce, as a whole or in one value.
pub(crate) const OUTPUT_MAX: usize = 16 << 20;
/// The same for a templated file, which a task holds in memory.
const FILE_OUTPUT_MAX: usize = 4 << 20;
/// How many bytes one rendering may copy or scan. It bounds time and memory where few steps handle
/// large values.
const WORK_BYTES_MAX: usize = 128 << 20;

/// How many nodes, commands and items one rendering may go through: ranges multiply.
const STEPS_MAX: usize = 1_000_000;

/// What the data is.
#[derive(Clone, Copy)]
pub(crate) enum Root<'a> {
    /// A map: keys may be missing.
    Map,
    /// A struct of that type.
    Struct(&'a str),
    /// The data of a templated file, with its extra functions: no key may be missing.
    File(&'a dyn Fn(&str, &str) -> Result<String, String>),
}

/// The keys and values that a range visits.
type Items<'a> = Box<dyn ExactSizeIterator<Item = (Value, Val<'a>)> + 'a>;

pub(crate) fn render(
    text: &str,
    body: &[Node],
    data: &Value,
    root: Root<'_>,
) -> Result<String, TemplateError> {
    let variables = vec![("$".to_owned(), Val::borrowed(data))];
    let mut run = Run { text, data, root, out: String::new(), variables, steps: 0, work_bytes: 0 };
    run.nodes(body, &Val::borrowed(data))?;
    Ok(run.out)
}

struct Run<'a> {
    text: &'a str,
    data: &'a Value,
    root: Root<'a>,
    out: String,
    /// The innermost last.
    variables: Vec<(String, Val<'a>)>,
    steps: usize,
    work_bytes: usize,
}

impl<'a> Run<'a> {
    fn nodes(&mut self, nodes: &[Node], dot: &Val<'a>) -> Result<(), TemplateError> {
        for node in nodes {
            match node {
                Node::Text(text) => self.write(text, Span { at: 0, from: 0, to: 0 })?,
                Node::Action(pipe) => {
                    let value = self.pipe(pipe, dot)?;
                    if pipe.variables.is_empty() {
                        let place = pipe.commands.first().map_or(END, |command| command.at);
                        self.write(&display(&value), place)?;
                    }
                }
                Node::If(branch) => self.conditional(branch, dot, Scope::Keep)?,
                Node::With(branch) => self.conditional(branch, dot, Scope::Enter)?,
                Node::Range(branch) => self.range(branch, dot)?,
            }
        }
        Ok(())
    }

    fn conditional(
        &mut self,
        branch: &Branch,
        dot: &Val<'a>,
        scope: Scope,
    ) -> Result<(), TemplateError> {
        let mark = self.variables.len();
        let value = self.pipe(&branch.pipe, dot)?;
        if !value.is_true() {
            self.nodes(&branch.otherwise, dot)?;
        } else if scope == Scope::Enter {
            self.nodes(&branch.then, &value)?;
        } else {
            self.nodes(&branch.then, dot)?;
        }
        self.variables.truncate(mark);
        Ok(())
    }

    fn range(&mut self, branch: &Branch, dot: &Val<'a>) -> Result<(), TemplateError> {
        let mark = self.variables.len();
        let value = self.evaluate(&branch.pipe, dot)?;
        let items = self.items(&value, &branch.pipe)?;
        let place = branch.pipe.commands.first().map_or(END, |command| command.at);
        self.steps(items.len(), place)?;
        if items.len() == 0 {
            self.nodes(&branch.otherwise, dot)?;
        }
        for (key, item) in items {
            match branch.pipe.variables.as_slice() {
                [] => {}
                [element] => self.set(&branch.pipe, element, item.clone()),
                [index, element, ..] => {
                    self.set(&branch.pipe, index, Val::owned(key));
                    self.set(&branch.pipe, element, item.clone());
                }
            }
            self.nodes(&branch.then, &item)?;
            self.variables.truncate(mark);
        }
        Ok(())
    }

    /// What a range goes through, with the keys: maps in the order of their keys.
    fn items(&self, value: &Val<'a>, pipe: &Pipe) -> Result<Items<'a>, TemplateError> {
        let place = pipe.commands.first().map_or(END, |command| command.at);
        let items: Vec<_> = match value.json() {
            Value::Null => Vec::new(),
            Value::Array(items) => (0..items.len())
                .map(|at| (Value::from(at), value.part(|value| value.get(at))))
                .collect(),
            Value::Object(map) => {
                let mut keys: Vec<&String> = map.keys().collect();
                keys.sort();
                keys.into_iter()
                    .map(|key| (Value::from(key.as_str()), value.part(|value| value.get(key))))
                    .collect()
            }
            Value::Number(number) if number.as_u64().is_some_and(|n| n <= STEPS_MAX as u64) => {
                let end = number.as_u64().unwrap_or_default() as usize;
                return Ok(Box::new((0..end).map(|n| (Value::from(n), Val::owned(n)))));
            }
            other => {
                let reason = match self.root {
                    // The value may be a variable that holds a password.
                    Root::File(_) => format!("range can't iterate over a {}", type_name(other)),
                    _ => format!("range can't iterate over {}", display(value)),
                };
                let shown =
                    if matches!(other, Value::Number(_)) { "too many".into() } else { reason };
                return Err(self.fail(place, shown));
            }
        };
        Ok(Box::new(items.into_iter()))
    }

    /// Evaluates a pipeline and keeps its result in its variable.
    fn pipe(&mut self, pipe: &Pipe, dot: &Val<'a>) -> Result<Val<'a>, TemplateError> {
        let value = self.evaluate(pipe, dot)?;
        if let Some(name) = pipe.variables.first() {
            self.set(pipe, name, value.clone());
        }
        Ok(value)
    }

    fn evaluate(&mut self, pipe: &Pipe, dot: &Val<'a>) -> Result<Val<'a>, TemplateError> {
        let mut last = None;
        for command in &pipe.commands {
            self.step(command.at)?;
            last = Some(self.command(command, dot, last)?);
        }
        Ok(last.unwrap_or(Val::Missing))
    }

    fn command(
        &mut self,
        command: &Command,
        dot: &Val<'a>,
        last: Option<Val<'a>>,
    ) -> Result<Val<'a>, TemplateError> {
        let first = &command.args[0];
        let rest = &command.args[1..];
        match &first.kind {
            ExprKind::Call(function @ (Function::And | Function::Or)) => {
                self.shortcut(*function, command, dot, last)
            }
            ExprKind::Call(function) => {
                let args = self.arguments(rest, dot, last)?;
                self.call(*function, &args, command.at)
            }
            ExprKind::External(name) => {
                let args = self.arguments(rest, dot, last)?;
                self.call_external(name, &args, command.at)
            }
            ExprKind::Fields(..) if !rest.is_empty() || last.is_some() => {
                let mut value = self.operand(first, dot)?;
                for arg in rest {
                    let key = self.operand(arg, dot)?;
                    value = self.look_up(first, &value, &key)?;
                }
                match last {
                    Some(key) => self.look_up(first, &value, &key),
                    None => Ok(value),
                }
            }
            ExprKind::Nil => Err(self.fail(first.place, "nil is not a command".to_owned())),
            _ if !rest.is_empty() || last.is_some() => {
                let shown = self.source(first.place);
                Err(self.fail(first.place, format!("can't give argument to non-function {shown}")))
            }
            _ => self.operand(first, dot),
        }
    }

    fn arguments(
        &mut self,
        exprs: &[Expr],
        dot: &Val<'a>,
        last: Option<Val<'a>>,
    ) -> Result<Vec<Val<'a>>, TemplateError> {
        exprs.iter().map(|expr| self.operand(expr, dot)).chain(last.map(Ok)).collect()
    }

    fn call_external(
        &mut self,
        name: &str,
        args: &[Val<'a>],
        place: Span,
    ) -> Result<Val<'a>, TemplateError> {
        let result = match (self.root, args) {
            (Root::File(call), [arg]) => functions::text(arg).and_then(|arg| {
                call(name, arg).map_err(|reason| format!("error calling {name}: {reason}"))
            }),
            (Root::File(_), _) => {
                Err(format!("wrong number of args for {name}: want 1 got {}", args.len()))
            }
            _ => Err(format!("function {name:?} not defined")),
        };
        let text = result.map_err(|reason| self.fail(place, reason))?;
        self.work(text.len(), place)?;
        Ok(Val::owned(text))
    }

    /// Docker's rows have methods, `.Label "key"`: here a map that is given a key.
    fn look_up(&self, of: &Expr, value: &Val<'a>, key: &Val<'a>) -> Result<Val<'a>, TemplateError> {
        let (Value::Object(_), Value::String(key)) = (value.json(), key.json()) else {
            let shown = self.source(of.place);
            let reason = format!("{shown} has arguments but cannot be invoked as function");
            return Err(self.fail(of.place, reason));
        };
        match value.part(|value| value.get(key)) {
            Val::Missing => Ok(Val::owned("")),
            found => Ok(found),
        }
    }

    /// `and` and `or` short-circuit.
    fn shortcut(
        &mut self,
        function: Function,
        command: &Command,
        dot: &Val<'a>,
        last: Option<Val<'a>>,
    ) -> Result<Val<'a>, TemplateError> {
        let decides = function == Function::Or;
        let mut value = None;
        for arg in &command.args[1..] {
            let next = self.operand(arg, dot)?;
            if next.is_true() == decides {
                return Ok(next);
            }
            value = Some(next);
        }
        last.or(value).ok_or_else(|| {
            let reason =
                format!("wrong number of args for {}: want at least 1 got 0", function.name());
            self.fail(command.at, reason)
        })
    }

    fn operand(&mut self, expr: &Expr, dot: &Val<'a>) -> Result<Val<'a>, TemplateError> {
        self.step(expr.place)?;
        let value = match &expr.kind {
            ExprKind::Dot => Ok(dot.clone()),
            ExprKind::Nil => Ok(Val::owned(Value::Null)),
            ExprKind::Literal(value) => Ok(Val::owned(value.clone())),
            ExprKind::Call(function) => self.call(*function, &[], expr.place),
            ExprKind::External(name) => self.call_external(name, &[], expr.place),
            ExprKind::Variable(name) => Ok(self.variable(name)),
            ExprKind::Pipe(pipe) => self.evaluate(pipe, dot),
            ExprKind::Fields(base, names) => {
                let mut value = match base {
                    Some(base) => self.operand(base, dot)?,
                    None => dot.clone(),
                };
                self.steps(names.len(), expr.place)?;
                for name in names {
                    value = self.field(&value, name, expr.place)?;
                }
                Ok(value)
            }
        }?;
        self.work(value.owned_bytes(), expr.place)?;
        Ok(value)
    }

    fn field(&self, of: &Val<'a>, name: &str, place: Span) -> Result<Val<'a>, TemplateError> {
        let refuse = |type_name: &str| {
            let reason = format!("can't evaluate field {name} in type {type_name}");
            Err(self.fail(place, reason))
        };
        let is_root = std::ptr::eq(of.json(), self.data);
        match (of, of.json()) {
            (Val::Missing, _) => Ok(Val::Missing),
            (_, Value::Null) => {
                Err(self.fail(place, format!("nil pointer evaluating interface {{}}.{name}")))
            }
            (_, Value::Object(map)) => match self.root {
                Root::Struct(type_name) if is_root && !map.contains_key(name) => refuse(type_name),
                Root::File(_) if !map.contains_key(name) => {
                    Err(self.fail(place, format!("map has no entry for key {name:?}")))
                }
                _ => Ok(of.part(|value| value.get(name))),
            },
            (_, other) if is_root => refuse(type_name(other)),
            _ => refuse("interface {}"),
        }
    }

    fn call(
        &mut self,
        function: Function,
        args: &[Val<'a>],
        place: Span,
    ) -> Result<Val<'a>, TemplateError> {
        self.step(place)?;
        if !matches!(function, Function::Len | Function::Index | Function::Not) {
            let mut bytes = 0;
            for arg in args {
                bytes += heap_bytes(arg.json());
                self.check_length(bytes, place)?;
            }
            self.work(bytes - args.iter().map(Val::owned_bytes).sum::<usize>(), place)?;
        }
        let is_row = |value: &Val<'_>| {
            matches!(self.root, Root::Struct(_)) && std::ptr::eq(value.json(), self.data)
        };
        if function == Function::Json && args.len() == 1 && is_row(&args[0]) {
            return Ok(Val::owned(crate::format::json_for_html(args[0].json())));
        }
        let value = call(function, args).map_err(|reason| self.fail(place, reason))?;
        self.check_length(value.owned_bytes(), place)?;
        self.work(value.owned_bytes(), place)?;
        Ok(value)
    }

    fn variable(&self, name: &str) -> Val<'a> {
        let found = self.variables.iter().rev().find(|(known, _)| known == name);
        found.map_or(Val::Missing, |(_, value)| value.clone())
    }

    fn set(&mut self, pipe: &Pipe, name: &str, value: Val<'a>) {
        let known = self.variables.iter_mut().rev().find(|(known, _)| known == name);
        match known {
            Some((_, slot)) if !pipe.declares => *slot = value,
            _ => self.variables.push((name.to_owned(), value)),
        }
    }

    fn write(&mut self, text: &str, place: Span) -> Result<(), TemplateError> {
        self.step(place)?;
        self.check_length(self.out.len() + text.len(), place)?;
        self.out.push_str(text);
        Ok(())
    }

    fn check_length(&self, bytes: usize, place: Span) -> Result<(), TemplateError> {
        let max = if matches!(self.root, Root::File(_)) { FILE_OUTPUT_MAX } else { OUTPUT_MAX };
        if bytes > max {
            return Err(self.fail(place, format!("produces more than {max} bytes")));
        }
        Ok(())
    }

    fn work(&mut self, bytes: usize, place: Span) -> Result<(), TemplateError> {
        self.work_bytes += bytes;
        if self.work_bytes > WORK_BYTES_MAX {
            return Err(self.fail(place, format!("processes more than {WORK_BYTES_MAX} bytes")));
        }
        Ok(())
    }

    fn step(&mut self, place: Span) -> Result<(), TemplateError> {
        self.steps(1, place)
    }

    fn steps(&mut self, count: usize, place: Span) -> Result<(), TemplateError> {
        self.steps = self.steps.saturating_add(count);
        if self.steps > STEPS_MAX {
            return Err(self.fail(place, format!("takes more than {STEPS_MAX} steps")));
        }
        Ok(())
    }

    fn source(&self, place: Span) -> &str {
        self.text.get(place.from..place.to).unwrap_or_default().trim_end()
    }

    fn fail(&self, place: Span, reason: String) -> TemplateError {
        TemplateError::Execute {
            line: line_of(self.text, place.at),
            column: column_of(self.text, place.at),
            at: self.source(place).to_owned(),
            reason,
        }
    }
}

/// Used when there is no location.
const END: Span = Span { at: 0, from: 0, to: 0 };

/// Whether a branch's value becomes the dot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    Keep,
    Enter,
}
