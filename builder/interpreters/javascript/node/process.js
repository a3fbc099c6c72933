// `process`, and the `console` that writes to it.

import { Writable } from "node:stream";
import { Process } from "unenv/node/internal/process/process";
import { getArguments, getEnvironment } from "wasi:cli/environment@0.2.12";
import { getStderr } from "wasi:cli/stderr@0.2.12";
import { getStdout } from "wasi:cli/stdout@0.2.12";
import { now } from "wasi:clocks/monotonic-clock@0.3.0";

import { exit, hasExited } from "../host/life.js";
import { nextTick } from "../host/ticks.js";
import { getActiveResourcesInfo } from "../host/timers.js";
import { watchZone } from "../intl/global.js";
import { home } from "../loader/paths.mjs";
import { Console } from "./console.js";
import { coded, invalidArgType, invalidArgValue, outOfRange, requireInteger } from "./errors.js";
import { requireType } from "./errors.js";
import path from "./path.js";
import { addTerminal, createStdin } from "./stdio.js";
import { ofProcess } from "./usage.js";

/** WASI's limit for a blocking write. */
const WRITE_BYTES_MAX = 4096;

/** @type {any[]} by descriptor */
const outputs = [];

/** @param {number} fd 1 or 2 @param {Uint8Array} bytes */
export function writeOutput(fd, bytes) {
  outputs[fd] ??= fd === 1 ? getStdout() : getStderr();
  for (let at = 0; at < bytes.length && !hasExited; at += WRITE_BYTES_MAX)
    outputs[fd].blockingWriteAndFlush(bytes.subarray(at, at + WRITE_BYTES_MAX));
}

/** @param {number} fd */
function output(fd) {
  const writable = new Writable({
    write(bytes, _, done) {
      writeOutput(fd, bytes);
      done();
    },
  });
  return Object.assign(writable, { fd, _isStdio: true, end: () => writable });
}

function hrtime(since = [0, 0]) {
  if (!Array.isArray(since)) throw invalidArgType("time", "Array", since);
  if (since.length !== 2) throw outOfRange("time", 2, since.length);
  const [seconds, nanoseconds] = since;
  const time = now() - BigInt(seconds) * 1_000_000_000n - BigInt(nanoseconds);
  return [Number(time / 1_000_000_000n), Number(time % 1_000_000_000n)];
}
hrtime.bigint = now;

/** @param {any} warning @param {any} [type] or options @param {unknown} [code] */
function emitWarning(warning, type, code) {
  const isOptions = typeof type === "object" && type && !Array.isArray(type);
  const options = isOptions ? type : typeof type === "function" ? {} : { type, code };
  if (options.type !== undefined) requireType(options.type, "type", "string");
  if (!/^(undefined|function)$/.test(typeof options.code))
    requireType(options.code, "code", "string");
  if (typeof warning === "string") {
    warning = Object.assign(new Error(warning), { name: options.type || "Warning" });
    if (typeof options.code === "string") warning.code = options.code;
    if (typeof options.detail === "string") warning.detail = options.detail;
  } else if (!(warning instanceof Error))
    throw invalidArgType("warning", ["Error", "string"], warning);
  const isDeprecation = warning.name === "DeprecationWarning";
  if (isDeprecation && process.noDeprecation) return;
  nextTick(() => {
    if (isDeprecation && process.throwDeprecation) throw warning;
    process.emit("warning", warning);
  });
}

export const process = new Process({ env: {}, hrtime, nextTick });
/** @type {string | undefined} */
let directory;
let mask = 0o022;
/** @type {number | undefined} */
let exitCode;
/** @type {((error: unknown) => void) | null} */
let capture = null;

/** host/modes.js applies the mask. @param {any} [value] */
function umask(value = mask) {
  if (typeof value === "string" && !/^[0-7]+$/.test(value))
    throw invalidArgValue("mask", value, "must be a 32-bit unsigned integer or an octal string");
  const earlier = mask;
  mask = requireInteger(typeof value === "string" ? parseInt(value, 8) : value, "mask") & 0o777;
  return earlier;
}

/** @param {unknown} error @param {string} origin */
export function handleUncaught(error, origin) {
  if (hasExited) return;
  let code = 1;
  try {
    process.emit("uncaughtExceptionMonitor", error, origin);
    if (capture ? (capture(error), true) : process.emit("uncaughtException", error, origin)) return;
  } catch (thrown) {
    [error, code] = [thrown, 7];
  }
  globalThis.console.error(error);
  try {
    process.exit(code);
  } catch (thrown) {
    // Either a listener has failed, or responses are still leaving.
    if (hasExited) return;
    globalThis.console.error(thrown);
    exit(code);
  }
}

/** @type {unknown} */
let stdin;
const overrides = {
  ...ofProcess,
  ...{ emitWarning, getActiveResourcesInfo, umask },
  _exiting: false,
  config: { target_defaults: { default_configuration: "Release" }, variables: {} },
  features: {
    inspector: false,
    debug: false,
    uv: false,
    ipv6: true,
    tls: true,
    require_module: true,
  },
  // Packages look here for the C library, to choose an addon. A task has no shared one.
  report: {
    ...process.report,
    getReport: () => ({ header: { arch: "wasm32", platform: "linux" }, sharedObjects: [] }),
  },
  release: { name: "node" },
  versions: process.versions,
  get exitCode() {
    return exitCode;
  },
  set exitCode(code) {
    const number = typeof code === "string" && code && Number.isInteger(+code) ? +code : code;
    exitCode = number == null ? undefined : requireInteger(number, "code", -(2 ** 53));
  },
  /** @param {((error: unknown) => void) | null} callback */
  setUncaughtExceptionCaptureCallback(callback) {
    if (callback !== null && typeof callback !== "function")
      throw invalidArgType("fn", ["Function", "null"], callback);
    if (callback && capture)
      throw coded(
        "ERR_UNCAUGHT_EXCEPTION_CAPTURE_ALREADY_SET",
        "a capture callback is already active",
      );
    capture = callback;
  },
  hasUncaughtExceptionCaptureCallback: () => capture !== null,
  loadEnvFile(file = ".env") {
    const text = require("./fs.js").default.readFileSync(file, "utf8");
    for (const [name, value] of Object.entries(require("std:util/parse-env").parseEnv(text)))
      process.env[name] ??= value;
  },
  /** The only process is this one. @param {number} pid @param {string | number} signal */
  kill(pid, signal = "SIGTERM") {
    if (pid != (pid | 0)) throw invalidArgType("pid", "number", pid);
    if (Number(pid) !== process.pid && Number(pid) !== 0)
      throw Object.assign(new Error("kill ESRCH"), { errno: -3, code: "ESRCH", syscall: "kill" });
    /** @type {Record<string, number>} */
    const signals = process.getBuiltinModule("os").constants.signals;
    const name = Object.keys(signals).find((it) => it === signal || signals[it] === signal);
    if (!name && signal !== 0)
      throw coded("ERR_UNKNOWN_SIGNAL", `Unknown signal: ${signal}`, TypeError);
    // As in a container, the first process ignores a signal for which it has no listener.
    if (name) setImmediate(() => process.emit(name, name, signals[name]));
    return true;
  },
  // As in a container.
  ...{ pid: 1, ppid: 0, title: "node", argv0: "node" },
  platform: "linux",
  arch: "wasm32",
  get stdin() {
    return (stdin ??= createStdin());
  },
  stdout: output(1),
  stderr: output(2),
  cwd: () => directory ?? home,
  /** @param {string} to */
  chdir(to) {
    requireType(to, "directory", "string");
    require("std:fs").default.opendirSync(to).closeSync();
    directory = path.resolve(to);
  },
  uptime: () => performance.now() / 1000,
  /** @param {any} [code] */
  exit(code) {
    if (code !== undefined) process.exitCode = code;
    if (!process._exiting) {
      process._exiting = true;
      process.emit("exit", exitCode ?? 0);
    }
    exit((exitCode ?? 0) & 255);
  },
};
// Node.js has these only with certain flags, or as another process's child. Programs test for them.
const CONDITIONAL = `_channel _disconnect _handleQueue _pendingMessage _send assert channel connected
  disconnect permission send throwDeprecation traceDeprecation`;
for (const name of CONDITIONAL.split(/\s+/))
  for (const owner of [process, Process.prototype]) Reflect.deleteProperty(owner, name);
Object.defineProperties(process, Object.getOwnPropertyDescriptors(overrides));
Object.defineProperty(process, Symbol.toStringTag, { value: "process" });
// Programs remove this listener to silence warnings.
process.on("warning", (/** @type {any} */ { code, name, message }) =>
  console.warn(`${code ? `[${code}] ` : ""}${name}: ${message}`),
);

/** Whether the shell has started the program, which then is not the task's first process. */
export let isFromShell = false;

/**
 * Reads what differs between tasks.
 * @returns {string[]} the command
 */
export function startProcess() {
  Object.assign(process.env, { NODE_ENV: "production" }, Object.fromEntries(getEnvironment()));
  directory = process.env.SKEP_WORKING_DIRECTORY;
  isFromShell = directory !== undefined;
  delete process.env.SKEP_WORKING_DIRECTORY;
  watchZone(process.env);
  const start = now();
  performance.now = () => Number(now() - start) / 1e6;
  Object.defineProperty(performance, "timeOrigin", { value: Date.now() });
  [process.stdout, process.stderr].forEach(addTerminal);
  return getArguments();
}

export const console = Console(process);
