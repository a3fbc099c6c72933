// The global names. Libraries read some as they load, so the order matters.

import { getRandomBytes } from "wasi:random/random@0.2.12";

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

const enqueue = queueMicrotask;
define({ ...timers, Blob, Buffer, File, global: globalThis, self: globalThis });
define({
  navigator: { userAgent: "Skep", hardwareConcurrency: 1 },
  /** @param {unknown} error */
  reportError(error) {
    if (!process.emit("uncaughtException", /** @type {Error} */ (error))) {
      console.error(error);
      process.exit(1);
    }
  },
  /**
   * The engine would drop an exception.
   * @param {() => void} callback
   */
  queueMicrotask: (callback) =>
    enqueue(() => {
      try {
        callback();
      } catch (error) {
        reportError(error);
      }
    }),
  /** @param {unknown} value @param {{transfer?: ArrayBuffer[]}} [options] */
  structuredClone(value, options) {
    const { serialize, deserialize } = require("@ungap/structured-clone");
    try {
      const clone = deserialize(serialize(value));
      for (const buffer of options?.transfer ?? []) buffer.transfer(0);
      return clone;
    } catch (error) {
      throw error instanceof TypeError ? new DOMException(error.message, "DataCloneError") : error;
    }
  },
  crypto: {
    ...require("std:crypto/random").createRandomCrypto(getRandomBytes),
    /** @param {ArrayBufferView} array */
    getRandomValues(array) {
      if (array instanceof Float32Array || array instanceof Float64Array)
        throw new DOMException("the array must have integers", "TypeMismatchError");
      view(array).set(getRandomBytes(BigInt(array.byteLength)));
      return array;
    },
    get subtle() {
      return require("./web/subtle.js").subtle;
    },
  },
});
define(require("./web/text.js"));
define(require("event-target-shim"), ["Event", "EventTarget"]);
define({
  CustomEvent: class CustomEvent extends Event {
    /** @param {string} type @param {CustomEventInit} [options] */
    constructor(type, options) {
      super(type, options);
      this.detail = options?.detail ?? null;
    }
  },
});
define(require("std:abort-globals"));
define(require("web-streams-polyfill"));
define(require("./web/transforms.js"));
define(require("./web/url.js"), ["URL", "URLSearchParams"]);
define(require("./web/headers.js"), ["Headers"]);
define(require("./web/form.js"), ["FormData"]);
define(require("./web/fetch.js"), ["Request", "Response", "fetch"]);
define(require("./node/process.js"), ["process", "console"]);
define(require("std:perf-hooks"), ["performance"]);
defineLazily(() => require("./web/subtle.js"), ["CryptoKey"]);

// The engine's generator was seeded before the snapshot, and would repeat in every instance.
const words = new Uint32Array(256);
let unused = 0;
Math.random = () => {
  if (unused === 0) unused = crypto.getRandomValues(words).length;
  return ((words[--unused] >>> 11) * 2 ** 32 + words[--unused]) / 2 ** 53;
};

// The engine checks its stack in a call, but one iterator helper advances the next without a call.
const helper = Object.getPrototypeOf([].values().drop(0));
const advance = helper.next;
helper.next = function next() {
  return advance.call(this);
};
