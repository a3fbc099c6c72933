// The global names. Libraries read some as they load, so the order matters.

import { script } from "./host/lazy.js";
import { fillRandom, RANDOM_BYTES_MAX } from "./host/random.js";
import "./host/streams.js";
import { functions as timers } from "./host/timers.js";
import { Blob, Buffer, File } from "./node/buffer.js";
import { view } from "./web/bytes.js";

/** @param {Record<string, unknown>} values @param {string[]} names */
function define(values, names = Object.keys(values)) {
  for (const name of names)
    Object.defineProperty(globalThis, name, {
      value: values[name],
      writable: true,
      configurable: true,
    });
}

/** @param {() => any} load @param {string[]} names */
function defineLazily(load, names) {
  for (const name of names) {
    Object.defineProperty(globalThis, name, {
      get: () => load()[name],
      set(value) {
        define({ [name]: value });
      },
      configurable: true,
    });
  }
}

class Crypto {
  constructor() {
    throw Object.assign(new TypeError("Illegal constructor"), { code: "ERR_ILLEGAL_CONSTRUCTOR" });
  }
}

Reflect.deleteProperty(globalThis, "InternalError");
define({ ...timers, Blob, Buffer, File, global: globalThis, self: globalThis });
define({
  navigator: { userAgent: "Skep", hardwareConcurrency: 1 },
  /** @param {any} error @param {any} origin */
  reportError(error, origin = "uncaughtException") {
    require("./node/process.js").handleUncaught(error, origin);
  },
  /** @param {unknown} value @param {{transfer?: ArrayBuffer[]}} [options] */
  structuredClone(value, options) {
    return require("./web/clone.js").structuredClone(value, options);
  },
  Crypto,
  crypto: {
    __proto__: Crypto.prototype,
    ...require("std:crypto/random").createRandomCrypto((/** @type {bigint} */ length) =>
      fillRandom(new Uint8Array(Number(length))),
    ),
    /** @param {ArrayBufferView} array */
    getRandomValues(array) {
      if (array instanceof Float32Array || array instanceof Float64Array)
        throw new DOMException("the array must have integers", "TypeMismatchError");
      if (array.byteLength > RANDOM_BYTES_MAX) {
        const rule = `the array must have at most ${RANDOM_BYTES_MAX} bytes, got ${array.byteLength}`;
        throw new DOMException(`${rule}; use randomFill of node:crypto`, "QuotaExceededError");
      }
      fillRandom(view(array));
      return array;
    },
    get subtle() {
      return require("./web/subtle.js").subtle;
    },
  },
});
define(require("./host/weak.js"));
define(require("./web/text.js"));
const EVENTS = ["AbortController", "AbortSignal", "CustomEvent", "Event", "EventTarget"];
define(require("./web/targets.js"), EVENTS);
define(require("web-streams-polyfill"));
define(require("./web/transforms.js"));
define(require("./web/url.js"), ["URL", "URLSearchParams"]);
define(require("./web/headers.js"), ["Headers"]);
define(require("./web/form.js"), ["FormData"]);
define(require("./web/fetch.js"), ["Request", "Response", "fetch"]);
define(require("./node/process.js"), ["process", "console"]);
define(require("std:perf-hooks"), ["performance"]);
Object.getPrototypeOf(performance).eventLoopUtilization =
  require("./node/usage.js").eventLoopUtilization;
define(require("./web/events.js"));
defineLazily(() => script("channels"), ["BroadcastChannel", "MessageChannel", "MessagePort"]);
defineLazily(() => script("wasm"), ["WebAssembly"]);
defineLazily(() => script("websocket"), ["WebSocket"]);
defineLazily(() => require("./web/subtle.js"), ["CryptoKey", "SubtleCrypto"]);
