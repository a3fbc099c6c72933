#!/bin/sh
# Compiles a crate's C for WASI, with Zig's Clang and its headers of wasi-libc. Rust links the library itself.
here=${0%/*}
zig=$here/zig/ziglang
for word; do
  shift
  case $word in
  */sqlite3/sqlite3.c | sqlite3/sqlite3.c) set -- "$@" "-I${word%/*}" "$here/sqlite.c" ;;
  *) set -- "$@" "$word" ;;
  esac
done
exec "$zig/zig" clang --target=wasm32-wasip2 -nostdinc -isystem "$zig/lib/include" \
  -isystem "$zig/lib/libc/include/wasm-wasi-musl" -isystem "$zig/lib/libc/include/generic-musl" "$@"
