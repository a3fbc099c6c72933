// `process` and `console`.

import { Writable } from "node:stream";
import { Process } from "unenv/node/internal/process/process";
import { getArguments, getEnvironment } from "wasi:cli/environment@0.2.12";
import { exitWithCode } from "wasi:cli/exit@0.3.0";
import { getStderr } from "wasi:cli/stderr@0.2.12";
import { getStdout } from "wasi:cli/stdout@0.2.12";
import { now } from "wasi:clocks/monotonic-clock@0.3.0";

import path from "./path.js";

/** WASI's limit for a blocking write. */
const WRITE_BYTES_MAX = 4096;

/** @param {number} fd @param {() => any} open */
function output(fd, open) {
  /** @type {any} */
  let stream;
  const writable = new Writable({
    write(bytes, _, done) {
      stream ??= open();
      for (let at = 0; at < bytes.length; at += WRITE_BYTES_MAX) {
        stream.blockingWriteAndFlush(bytes.subarray(at, at + WRITE_BYTES_MAX));
      }
      done();
    },
  });
  return Object.assign(writable, { fd, _isStdio: true, end: () => writable });
}

function hrtime([seconds, nanoseconds] = [0, 0]) {
  const time = now() - BigInt(seconds) * 1_000_000_000n - BigInt(nanoseconds);
  return [Number(time / 1_000_000_000n), Number(time % 1_000_000_000n)];
}
hrtime.bigint = now;

/** @param {Function} callback @param {unknown[]} args */
const nextTick = (callback, ...args) => queueMicrotask(() => callback(...args));

export const process = new Process({ env: {}, hrtime, nextTick });
let directory = "/app";
const overrides = {
  platform: "linux",
  arch: "wasm32",
  stdout: output(1, getStdout),
  stderr: output(2, getStderr),
  cwd: () => directory,
  chdir: (/** @type {string} */ to) => void (directory = path.resolve(to)),
  uptime: () => performance.now() / 1000,
  exit(code = process.exitCode ?? 0) {
    process.emit("exit", code);
    exitWithCode(code & 255);
  },
};
Object.defineProperties(process, Object.getOwnPropertyDescriptors(overrides));
Object.defineProperty(process, Symbol.toStringTag, { value: "process" });

/**
 * Reads what differs between tasks.
 * @returns {string[]} the command
 */
export function startProcess() {
  Object.assign(process.env, { NODE_ENV: "production" }, Object.fromEntries(getEnvironment()));
  const start = now();
  Object.assign(performance, { now: () => Number(now() - start) / 1e6, timeOrigin: Date.now() });
  return getArguments();
}

/** @param {unknown[]} values @returns {string} */
const format = (values) =>
  values.length === 1 && typeof values[0] === "string"
    ? values[0]
    : require("./inspect.js").format(...values);

/** @param {any} stdout @param {any} [stderr] */
function Console(stdout, stderr = stdout.stderr ?? stdout.stdout ?? stdout) {
  const [log, error] = [stdout.stdout ?? stdout, stderr].map(
    (stream) =>
      (/** @type {unknown[]} */ ...values) =>
        void stream.write(`${format(values)}\n`),
  );
  const [counts, times] = [new Map(), new Map()];
  const timeLog = (label = "default") =>
    log(`${label}: ${(performance.now() - times.get(label)).toFixed(3)}ms`);
  return {
    ...{ Console, log, info: log, debug: log, table: log, group: log, groupCollapsed: log },
    ...{ error, warn: error, timeLog, timeEnd: timeLog, groupEnd() {}, clear() {} },
    dir: (/** @type {unknown[]} */ ...args) => log(require("./inspect.js").inspect(...args)),
    trace: (/** @type {unknown[]} */ ...values) => error(new Error(format(values)).stack),
    assert: (holds = false, /** @type {unknown[]} */ ...values) =>
      void (holds || error("Assertion failed", ...values)),
    count: (label = "default") =>
      log(`${label}: ${counts.set(label, (counts.get(label) ?? 0) + 1).get(label)}`),
    countReset: (label = "default") => void counts.delete(label),
    time: (label = "default") => void times.set(label, performance.now()),
  };
}

export const console = Console(process);
