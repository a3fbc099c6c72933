//! `cache:1.0`.

use std::process::ExitCode;

use cache::Version;

fn main() -> ExitCode {
    cache::run(Version::One)
}
