#!/bin/sh
# Compiles the SQLite in the crate libsqlite3-sys, which is at $1, into the working directory.
# It takes the place of a system's library, so it has those options of Debian's that affect results.
set -eu
set -- "$1/sqlite3/sqlite3.c" -DSQLITE_USE_URI -DSQLITE_SECURE_DELETE -DSQLITE_SOUNDEX \
  -DSQLITE_LIKE_DOESNT_MATCH_BLOBS -DSQLITE_MAX_VARIABLE_NUMBER=250000
for name in COLUMN_METADATA DBSTAT_VTAB FTS3_PARENTHESIS FTS4 FTS5 JSON1 MATH_FUNCTIONS PREUPDATE_HOOK RTREE SESSION UNLOCK_NOTIFY; do
  set -- "$@" "-DSQLITE_ENABLE_$name"
done
"${0%/*}/cc.sh" -c -O2 -w -o sqlite.o "$@"
"${0%/*}/ar.sh" rcs libsqlite3.a sqlite.o
rm sqlite.o
