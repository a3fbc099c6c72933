#!/bin/sh
# Cargo's RUSTC_WRAPPER. For WASI, it compiles the edited copy of a crate, and declares the imports that the edits use.
here=${0%/*}
# Cargo silences the warnings of a registry's crates, but not those of a path override.
case ${CARGO_MANIFEST_DIR:-} in "$here"/*) set -- "$@" --cap-lints allow ;; esac
case " $* " in
*" -vV ")
  # Cargo builds again when this text changes, and it knows nothing else of the edits.
  "$@" && echo "skep: ${here##*/}"
  exit
  ;;
*" --target wasm32-wasip2 "*)
  copy=$here/crates${CARGO_MANIFEST_DIR:-}-${CARGO_PKG_VERSION:-}
  for word; do
    shift
    if [ "$word" = "${CARGO_MANIFEST_DIR:-}/src/lib.rs" ] && [ -d "$copy" ]; then word=$copy/src/lib.rs; fi
    set -- "$@" "$word"
  done
  # libsqlite3-sys has no such variable of its own, and `SQLITE3_LIB_DIR` would also reach build scripts.
  [ -z "${SQLITE3_LIB_DIR_WASM32_WASIP2:-}" ] || set -- "$@" -L "native=$SQLITE3_LIB_DIR_WASM32_WASIP2"
  for file in imports.wit tls.wit; do set -- "$@" -Clink-arg=--component-type "-Clink-arg=$here/$file"; done
  ;;
esac
exec ${NEXT_RUSTC_WRAPPER:+"$NEXT_RUSTC_WRAPPER"} "$@"
