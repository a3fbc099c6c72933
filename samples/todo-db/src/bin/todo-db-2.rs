//! `todo-db:2.0`: keeps the time an item was added, and migrates the data of version 1.

use std::process::ExitCode;

use todo_db::Version;

fn main() -> ExitCode {
    todo_db::run(Version::TWO)
}
