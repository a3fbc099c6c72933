// Decides where a database is: in memory, in a file or in a store.
//
// WASI has no shared memory and no file locks. engine/vfs.c, which comes from the Python interpreter,
// provides the locks. `journal_mode = WAL` leaves the rollback journal in use.

import path from "../node/path.js";
import { failure } from "./codes.js";
import { LocalConnection } from "./local.js";
import { fs, isMovable, isOutsideWritableMounts, READ_ONLY, relocated } from "./relocation.js";
import { StoreConnection } from "./store.js";

/** @import { Options } from "./local.js" */
/** @typedef {LocalConnection | StoreConnection} Connection */
/** @typedef {NonNullable<ReturnType<Connection["prepare"]>["statement"]>} Statement */

/** The default wait for a lock. That of Node is 0, but without a write-ahead log, readers wait for a commit. */
export const TIMEOUT_MS = 5000;
const SETTING = "SKEP_SQLITE_STORE";

/** @type {Map<string, string>} The file that each store stands for. */
const claims = new Map();
/** @type {Set<string>} The files that have been opened for writing. */
const written = new Set();

/** The absolute path, unless the database is in memory. @param {string} name a path or a URI */
export function fileOf(name) {
  const [, location, query = ""] = /^file:(?:\/\/[^/]*)?([^?#]*)(\?[^#]*)?/.exec(name) ?? [];
  const file = location === undefined ? name : decodeURIComponent(location);
  return ["", ":memory:"].includes(file) || /[?&](mode=memory|vfs=memdb)/.test(query)
    ? undefined
    : path.resolve(file);
}

/** The setting is `STORE`, or `FILE=STORE` several times with commas. @param {string} file */
function storeOf(file) {
  const entries = (process.env[SETTING] ?? "").split(",").map((it) => it.trim().split("="));
  const named = entries.find(
    (it) => it.length === 2 && (it[0] === path.basename(file) || path.resolve(it[0]) === file),
  );
  const store = named?.[1] ?? entries.find((it) => it.length === 1)?.[0];
  const other = store && claims.get(store);
  if (other && other !== file) {
    const example = `${other}=${store},${file}=STORE`;
    throw failure(
      "CANTOPEN",
      `the store ${store} cannot be both ${other} and ${file}; set ${SETTING} to ${example}`,
    );
  }
  if (store) claims.set(store, file);
  return store;
}

/** SQLite reports any other failure itself. @param {string} file @param {string} flags */
function isProtected(file, flags) {
  try {
    fs().closeSync(fs().openSync(file, flags));
    return false;
  } catch (/** @type {any} */ error) {
    return READ_ONLY.includes(error.code);
  }
}

/** @param {string} file */
const hasLog = (file) => Boolean(fs().statSync(`${file}-wal`, { throwIfNoEntry: false })?.size);

/** @param {string} file */
function checkReadable(file) {
  if (!hasLog(file) || !isOutsideWritableMounts(file)) return;
  const fix = "run `PRAGMA wal_checkpoint(TRUNCATE)` where it is writable";
  throw failure("CANTOPEN", `cannot apply the log of ${file} in a read-only directory; ${fix}`);
}

/** @param {string} file @param {Options} options */
function checkWritable(file, options) {
  const ways = `mount a volume at its directory, set ${SETTING}=default to use the stack's store, or open it read-only`;
  if (isProtected(file, options.mustExist ? "r+" : "a"))
    throw failure(
      "CANTOPEN",
      `cannot write to the database ${file}, because its directory is read-only; ${ways}`,
    );
  if (!written.has(file) && isMovable(file))
    console.warn(`Warning: changes to the database ${file} are lost when the task ends; ${ways}`);
  written.add(file);
}

/** @param {string} name @param {Options} options */
const isReadOnly = (name, options) =>
  options.readOnly || /^file:.*[?&](mode=ro|immutable=1)/.test(name);

/** @param {string} name @param {Options} options */
function openLocal(name, options, mayMove = !isReadOnly(name, options)) {
  const given = fileOf(name);
  const file = given && relocated(given, mayMove);
  if (file && file !== given) {
    const location = file.replace(/[%?#]/g, encodeURIComponent);
    name = name.startsWith("file:") ? name.replace(/^[^?#]*/, () => `file:${location}`) : file;
  }
  if (file && isReadOnly(name, options)) checkReadable(file);
  else if (file) checkWritable(file, options);
  return new LocalConnection(name, options);
}

/** @param {string} name @param {Options} options @returns {Connection} */
export function open(name, options) {
  const file = fileOf(name);
  const store = file && storeOf(file);
  if (!store) return openLocal(name, options);
  return new StoreConnection(store, { ...options, readOnly: isReadOnly(name, options) });
}

/**
 * A new file stays at its path, where the app can list and prune it.
 * @param {Connection} source @param {string} name @returns {number} the number of pages
 */
export function backUp(source, name, from = "main", to = "main") {
  const target =
    source instanceof StoreConnection
      ? new LocalConnection(":memory:")
      : openLocal(name, {}, false);
  try {
    return source.copyTo(target, from, to);
  } finally {
    target.close();
  }
}
