#!/bin/sh
# The `cargo` that builds the manual's Rust projects in tests.
#
# Compiling Spin's SDK takes a minute, so these projects reuse the samples' build of it. That needs
# the samples' versions, features and profile. Without a match, the build is only slower.
# The projects share a directory, so each test must give its own a unique name.
set -eu
root=$(cd "$(dirname "$0")/.." && pwd)
if [ ! -e Cargo.lock ] && grep -q spin-sdk Cargo.toml; then
  cp "$root/samples/Cargo.lock" .
fi
export CARGO_BUILD_BUILD_DIR="$root/target/guests/build"
export CARGO_PROFILE_RELEASE_OPT_LEVEL=s CARGO_PROFILE_RELEASE_LTO=true CARGO_PROFILE_RELEASE_STRIP=true
export CARGO_PROFILE_RELEASE_CODEGEN_UNITS=1 CARGO_PROFILE_RELEASE_PANIC=abort
unset CARGO CARGO_PROFILE_RELEASE_DEBUG
case $1 in
tree | metadata) ;;
*) set -- "$@" --ignore-rust-version ;;
esac
exec cargo --config "$root/.cargo/config.toml" "$@"
