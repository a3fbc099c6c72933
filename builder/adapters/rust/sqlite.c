/* The SQLite of libsqlite3-sys, with the locks of Skep's interpreters. The node frees those when the task ends. */

/* Older versions of the crate do not know this target. */
#undef SQLITE_THREADSAFE
#define SQLITE_THREADSAFE 0
#define SQLITE_EXTRA_INIT skep_start_sqlite
#define SQLITE_OMIT_LOAD_EXTENSION 1
#define LONGDOUBLE_TYPE double
/* Before 3.42, it would otherwise sleep in whole seconds. */
#define HAVE_USLEEP 1

/* SQLite is compiled as for Unix. Before 3.41 it does not know WASI, and some later versions cannot read a database in WAL mode there. */
#define _GNU_SOURCE 1
#define _WASI_EMULATED_MMAN 1
#include <errno.h>
#include <fcntl.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>
#include <wasi/api.h>
#undef __wasi__

/* Only the locks and shared memory of the other VFSs use these. */
enum { F_RDLCK, F_WRLCK, F_UNLCK, F_GETLK = 12, F_SETLK, F_SETLKW };
static void *refuse_mmap(void *at, size_t size, int access, int flags, int file, off_t offset) { return errno = ENOSYS, MAP_FAILED; }
static int refuse_munmap(void *at, size_t size) { return errno = ENOSYS, -1; }
#define mmap refuse_mmap
#define munmap refuse_munmap
#define HAVE_MREMAP 0

/* A task has one process, and its files have neither owners nor modes. */
static int keep_mode(int file, mode_t mode) { return 0; }
static int keep_owner(int file, uid_t user, gid_t group) { return 0; }
static uid_t no_root(void) { return 1; }
#define fchmod keep_mode
#define fchown keep_owner
#define geteuid no_root
#define getpid() 1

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
