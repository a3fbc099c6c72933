/* Keeps a database out of the task's layer, which ends with the task. With SKEP_SQLITE_DIRECTORY, it is opened at the
 * same path below that volume. A database of the image is copied there once. */

#define VARIABLE "SKEP_SQLITE_DIRECTORY"

static int is_copying;

static int can_create(const char *directory) { return !mkdir(directory, 0777) && !rmdir(directory); }

/* The node refuses the first name outside a volume. It does not count the second as a change to the layer. */
static int is_in_layer(const char *path) {
  char probe[PATH_BYTES_MAX + 32];
  unsigned long long number;
  sqlite3_randomness(sizeof number, &number);
  /* An image lacks a directory that is empty or that git ignores. */
  snprintf(probe, PATH_BYTES_MAX, "%s", path);
  do *strrchr(probe, '/') = 0;
  while (*probe && access(probe, F_OK));
  size_t length = strlen(probe);
  length += sprintf(probe + length, "/.skep-%016llx", number);
  if (can_create(probe)) return 0;
  strcpy(probe + length, "-locks");
  return can_create(probe);
}

static int has_content(const char *path) {
  struct stat found;
  return !stat(path, &found) && found.st_size;
}

static void create_parents(char *path) {
  for (char *end = path; (end = strchr(end + 1, '/')); *end = '/') {
    *end = 0;
    mkdir(path, 0777);
  }
}

/* SQLite also applies the original's log. Of several tasks that copy at once, the first one's file stays. */
static int copy_database(const char *from, const char *to) {
  char draft[PATH_BYTES_MAX + 32];
  unsigned long long number;
  sqlite3_randomness(sizeof number, &number);
  snprintf(draft, sizeof draft, "%s-%016llx", to, number);
  sqlite3 *source = NULL, *target = NULL;
  is_copying = 1;
  int status = sqlite3_open_v2(from, &source, SQLITE_OPEN_READWRITE, vfs.zName);
  if (!status) status = sqlite3_open_v2(draft, &target, SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE, base->zName);
  sqlite3_backup *backup = status ? NULL : sqlite3_backup_init(target, "main", source, "main");
  if (!status) status = backup ? sqlite3_backup_step(backup, -1) : sqlite3_errcode(target);
  sqlite3_backup_finish(backup);
  sqlite3_close(target);
  sqlite3_close(source);
  is_copying = 0;
  if (status == SQLITE_DONE) status = link(draft, to) && errno != EEXIST ? SQLITE_IOERR : SQLITE_OK;
  unlink(draft);
  if (status) fprintf(stderr, "Cannot copy the image's %s to %s: %s\n", from, to, sqlite3_errstr(status));
  return status;
}

static int locate(sqlite3_vfs *self, const char *given, int size, char *path) {
  static int has_reported;
  const char *volume = getenv(VARIABLE);
  int status = base->xFullPathname(base, given, size, path);
  if ((status & 0xff) || is_copying || !volume || !*volume || !is_in_layer(path)) return status;
  char moved[PATH_BYTES_MAX];
  if (snprintf(moved, sizeof moved, "%s%s", volume, path) >= size) return SQLITE_CANTOPEN;
  if (*volume == '/') create_parents(moved);
  if (*volume != '/' || is_in_layer(moved)) {
    fprintf(stderr, VARIABLE " must be the absolute path of a writable volume, got %s\n", volume);
    return SQLITE_CANTOPEN;
  }
  struct stat found;
  int exists = !stat(moved, &found);
  if (has_content(path)) {
    if (!exists && copy_database(path, moved)) return SQLITE_CANTOPEN;
    if (exists && !has_reported) fprintf(stderr, "Using %s; the image's %s is used only while that is missing\n", moved, path);
    has_reported = 1;
  } else if (!exists && !access(path, F_OK)) {
    /* The app has created an empty file, and may open it without SQLITE_OPEN_CREATE. */
    create(moved);
  }
  strcpy(path, moved);
  return status;
}

static int open_and_warn(sqlite3_vfs *self, const char *path, sqlite3_file *file, int flags, int *opened) {
  static int has_warned;
  int is_written = path && (flags & SQLITE_OPEN_MAIN_DB) && (flags & SQLITE_OPEN_READWRITE);
  if (is_written && !is_copying && !has_warned && (has_warned = is_in_layer(path)))
    fprintf(stderr, "Warning: changes to the database %s are lost when the task ends; mount a volume at its directory, set "
                    VARIABLE " to a volume, or open it read-only\n", path);
  return open_file(self, path, file, flags, opened);
}
