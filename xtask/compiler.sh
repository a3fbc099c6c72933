#!/bin/sh
# Cargo's wrapper for the workspace's crates: compiles each with Clippy, so that one build gives lints and tests.
#
# A library with unit tests is compiled twice, and the tests' build lints it. The other build uses rustc, because
# Clippy also turns off the MIR optimisations, which slows both the compiler and the daemons under test.
case " $* " in
*" --crate-type lib "*)
  sed -n '/^\[lib\]/,/^\[/p' "${CARGO_MANIFEST_DIR:-.}/Cargo.toml" | grep -q '^test = false' || exec "$@"
  ;;
esac
exec clippy-driver "$@"
