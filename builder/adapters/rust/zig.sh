#!/bin/sh
# Installs Zig's pinned wheel into the directory $1. The directory $2 is for temporary files.
set -eu
python=python3
if ! python3 -m pip --version >/dev/null 2>&1; then
  python3 -m venv "$2/venv"
  python=$2/venv/bin/python
fi
PIP_ROOT_USER_ACTION=ignore exec "$python" -m pip install --quiet --disable-pip-version-check --no-deps --no-compile \
  --require-hashes --only-binary=:all: --target "$1" --requirement "${0%/*}/zig.txt"
