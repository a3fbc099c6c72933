//! `cache:2.0`: lets entries expire.

use std::process::ExitCode;

use cache::Version;

fn main() -> ExitCode {
    cache::run(Version::Two)
}
