/* The SQLite of libsqlite3-sys, with the locks of Skep's interpreters. The node frees those when the task ends. */

/* Older versions of the crate do not know this target. */
#undef SQLITE_THREADSAFE
#define SQLITE_THREADSAFE 0
#define SQLITE_EXTRA_INIT skep_start_sqlite
#include <sqlite3.c>

#include "vfs.c"

#include "relocation.c"

__attribute__((import_module("skep:program/support@0.1.0"), import_name("guard-databases"))) void skep_guard_databases(void);

int skep_start_sqlite(const char *unused) {
  skep_guard_databases();
  int status = skep_register_vfs(unused);
  vfs.xFullPathname = locate, vfs.xOpen = open_and_warn;
  return status;
}

/* WASI has no shared libraries, but sqlx refers to this function. */
int sqlite3_load_extension(sqlite3 *database, const char *file, const char *entry, char **error) {
  if (error) *error = sqlite3_mprintf("cannot load %s: a task has no extensions of SQLite", file);
  return SQLITE_ERROR;
}
