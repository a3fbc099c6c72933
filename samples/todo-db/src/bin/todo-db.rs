//! `todo-db:1.0`.

use std::process::ExitCode;

use todo_db::Version;

fn main() -> ExitCode {
    todo_db::run(Version::ONE)
}
