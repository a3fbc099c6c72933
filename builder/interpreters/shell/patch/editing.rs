//! The parts of bashkit's `sed` that the patch replaces, which write files.

use super::exec::Sink;
use super::script::{Kind, Program};
use super::*;
use crate::streams::host;

const STDOUT: &str = "/dev/stdout";

fn failure(what: &str, name: &str, why: impl std::fmt::Display) -> ExecResult {
    ExecResult::err(format!("sed: couldn't {what} {name}: {why}\n"), 4)
}

/// Empties the files of `w` before any input is read, as POSIX demands.
pub(super) async fn create_outputs(ctx: &Context<'_>, program: &Program) -> Option<ExecResult> {
    for command in &program.cmds {
        let name = match &command.kind {
            Kind::WriteFile(name) | Kind::WriteFirstLine(name) => Some(name),
            Kind::Substitute(substitution) => substitution.wfile.as_ref(),
            _ => None,
        };
        if name.is_some_and(String::is_empty) {
            return Some(ExecResult::err("sed: `w` needs the name of a file\n", 1));
        } else if let Some(name) = name.filter(|it| ![STDOUT, "/dev/stderr"].contains(&it.as_str()))
            && let Err(error) = ctx.fs.write_file(&resolve(ctx.cwd, name), b"").await
        {
            return Some(failure("open", name, error));
        }
    }
    None
}

/// Edits one file after the other. Each is either replaced whole, or stays as it is.
pub(super) async fn edit_in_place(
    ctx: &Context<'_>,
    options: &Options,
    program: &Program,
    read_files: &HashMap<String, String>,
) -> Result<ExecResult> {
    let mut result = ExecResult::default();
    for name in &options.files {
        let edited = match ctx.fs.stat(&resolve(ctx.cwd, name)).await {
            Ok(found) if !found.file_type.is_file() => {
                Ok(Some(failure("edit", name, "not a regular file")))
            }
            Ok(_) => edit(ctx, options, program, read_files, name, &mut result).await,
            Err(error) => {
                result.stderr.push_str(&format!("sed: can't read {name}: {error}\n"));
                result.exit_code = 2;
                Ok(None)
            }
        };
        if let Some(end) = edited.unwrap_or_else(|error| Some(failure("edit", name, error))) {
            result.stderr.append(&end.stderr);
            result.exit_code = result.exit_code.max(end.exit_code);
            break;
        }
    }
    Ok(result)
}

/// Adds the script's output to `result`, and returns how it has ended if no further file follows.
async fn edit(
    ctx: &Context<'_>,
    options: &Options,
    program: &Program,
    read_files: &HashMap<String, String>,
    name: &String,
    result: &mut ExecResult,
) -> Result<Option<ExecResult>> {
    let (path, separator) = (resolve(ctx.cwd, name), if options.null_data { '\0' } else { '\n' });
    let Ok(text) = String::from_utf8(ctx.fs.read_file(&path).await?) else {
        return Ok(Some(failure("edit", name, "the file is not UTF-8")));
    };
    let mut lines = Vec::new();
    split_lines(&text, separator, 0, &mut lines);
    let budget = ctx.execution_budget().and_then(|it| it.try_with(ExecutionBudget::clone).ok());
    let (names, quiet, width) = (std::slice::from_ref(name), options.quiet, options.line_length);
    let mut machine = Machine::new(program, names, read_files, quiet, width, separator, budget)?;
    machine.write_files.insert(STDOUT.to_owned(), Sink::with_sep(separator, None));
    let edited = machine.run_segment(&lines)?;
    result.stderr.push_str(&machine.stderr);
    for (name, sink) in std::mem::take(&mut machine.write_files) {
        match sink.error {
            Some(error) => return Err(error.into()),
            None if name == STDOUT => result.stdout.push_str(&sink.buf),
            None => ctx.fs.append_file(&resolve(ctx.cwd, &name), sink.buf.as_bytes()).await?,
        }
    }
    let suffix = options.in_place.as_deref().filter(|it| !["", "*"].contains(it));
    let backup = suffix.map(|it| if it.contains('*') { it.to_owned() } else { format!("*{it}") });
    let backup = backup.map(|it| resolve(ctx.cwd, &it.replace('*', name)));
    host().rewrite(&path, edited.as_bytes(), backup.as_deref())?;
    Ok(machine.exit_code.map(|code| ExecResult::with_code("", code)))
}
