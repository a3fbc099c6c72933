//! Which keys of a map a template can read, without rendering it.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::Template;
use crate::functions::Function;
use crate::parse::{Expr, ExprKind, Node, Pipe};

type Keys = BTreeSet<Option<String>>;

impl Template {
    /// The keys that it looks up in the map at the fields `path`, as in `.A.B.key` and
    /// `index .A.B "key"`. `None` stands for any other use of `.A.B`, which can read every key.
    pub fn lookups(&self, path: &[&str]) -> BTreeSet<Option<String>> {
        let mut keys = Keys::new();
        in_nodes(&self.body, path, &mut keys);
        keys
    }
}

fn in_nodes(nodes: &[Node], path: &[&str], keys: &mut Keys) {
    for node in nodes {
        match node {
            Node::Text(_) => {}
            Node::Action(pipe) => in_pipe(pipe, path, keys),
            Node::If(branch) | Node::Range(branch) | Node::With(branch) => {
                in_pipe(&branch.pipe, path, keys);
                in_nodes(&branch.then, path, keys);
                in_nodes(&branch.otherwise, path, keys);
            }
        }
    }
}

fn in_pipe(pipe: &Pipe, path: &[&str], keys: &mut Keys) {
    for command in &pipe.commands {
        if let [call, map, key] = &command.args[..]
            && call.kind == ExprKind::Call(Function::Index)
            && fields_after(map, path).is_some_and(<[String]>::is_empty)
            && let ExprKind::Literal(Value::String(key)) = &key.kind
        {
            keys.insert(Some(key.clone()));
        } else {
            command.args.iter().for_each(|expr| in_expr(expr, path, keys));
        }
    }
}

fn in_expr(expr: &Expr, path: &[&str], keys: &mut Keys) {
    keys.extend(fields_after(expr, path).map(|rest| rest.first().cloned()));
    match &expr.kind {
        ExprKind::Fields(Some(base), _) => in_expr(base, path, keys),
        ExprKind::Pipe(pipe) => in_pipe(pipe, path, keys),
        _ => {}
    }
}

fn fields_after<'a>(expr: &'a Expr, path: &[&str]) -> Option<&'a [String]> {
    let ExprKind::Fields(_, fields) = &expr.kind else { return None };
    let (head, rest) = fields.split_at_checked(path.len())?;
    (head == path).then_some(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lookups_are_found_in_every_action_and_nowhere_else() {
        for (text, expected) in [
            (r#".A.B.x {{/* .A.B.y */}}{{".A.B.z"}}{{.A.C}}"#, ""),
            (r#"{{.A.B.x | upper}}{{lower (index $.A.B "y.z")}}"#, "x y.z"),
            ("{{if .A.B.x}}{{.A.B.y}}{{else}}{{$.A.B.z}}{{end}}", "x y z"),
            ("{{range .A.B}}{{.}}{{end}}", "*"),
            ("{{index .A.B .A.B.x}}", "* x"),
        ] {
            let keys = Template::parse(text).unwrap().lookups(&["A", "B"]);
            let keys = Vec::from_iter(keys.iter().map(|key| key.as_deref().unwrap_or("*")));
            assert_eq!(keys.join(" "), expected, "{text}");
        }
    }
}
