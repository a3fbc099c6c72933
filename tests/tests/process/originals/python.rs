//! Popular Python libraries beside CPython, with the wheels that pip gives it, and the stand-ins' names.

use anyhow::Result;
use skep_tests::Daemon;

use super::conda;
use super::jobs::{Project, compare};
use crate::source_apps::{add_interpreter, shell};

#[test]
#[ignore = "installs CPython and many packages; `cargo xtask soak originals` runs it"]
fn library_jobs_give_the_originals_output_at_a_cost_that_grows_alike() -> Result<()> {
    compare(&Project {
        language: "Python",
        entry: "main.py",
        program: "python",
        original: "python",
        tools: conda::python()?,
        install: "python -m pip install --quiet --requirement requirements.txt",
    })
}

#[test]
#[ignore = "installs CPython; `cargo xtask soak originals` runs it"]
fn a_stand_in_has_only_the_names_of_its_original_on_linux() -> Result<()> {
    let (daemon, tools) = (Daemon::start_swarm()?, conda::python_with_replaced_packages()?);
    add_interpreter(&daemon, "Python")?;
    let script = format!(
        "PATH='{}':$PATH; names=\"$APPS/originals/names\"
         python \"$names/original.py\"
         skep build -t names:1 --target stand_ins.py \"$names\" >&2
         skep run --rm names:1 python stand_ins.py > names.json
         python \"$names/stand_ins.py\" compare < names.json",
        tools.display()
    );
    assert_eq!(shell(&daemon, &script)?, "ok\n\n");
    Ok(())
}
