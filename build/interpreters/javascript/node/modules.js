// The modules that an app can import without installing them. Each loads on first use.

import * as timers from "../host/timers.js";
import { httpModule } from "./http.js";
import path from "./path.js";

/** @type {Record<string, () => any>} The app's packages are added when it loads. */
export const MODULES = {
  skep: () => require("../host/skep.js"),
  "cloudflare:workers": () => ({ env: load("skep").env }),
  assert: () => require("std:assert/index").default,
  "assert/strict": () => load("assert").strict,
  async_hooks() {
    const { AsyncLocalStorage, AsyncResource } = require("std:async-hooks");
    // There are no hooks to notify.
    AsyncResource.prototype.emitDestroy = function () {
      return this;
    };
    return { ...require("unenv/node/async_hooks").default, AsyncLocalStorage, AsyncResource };
  },
  buffer: () => ({ ...require("./buffer.js") }),
  console: () => console,
  crypto: () => require("./crypto.js").default,
  diagnostics_channel: () => require("std:diagnostics-channel").default,
  events() {
    const events = require("node:events");
    const { on, getEventListeners, addAbortListener } = require("unenv/node/events");
    return Object.assign(events, { on, getEventListeners, addAbortListener, setMaxListeners() {} });
  },
  fs: () => ({ ...require("std:fs").default }),
  "fs/promises": () => load("fs").promises,
  http: () => httpModule("http:"),
  https: () => httpModule("https:"),
  module: () => ({ ...require("unenv/node/module").default, createRequire: () => load }),
  net() {
    const net = { ...require("unenv/node/net").default, ...require("std:net/ip") };
    net.Socket.prototype.connect =
      net.connect =
      net.createConnection =
        () => {
          throw new Error("node:net cannot open connections; use fetch, node:http or a store");
        };
    return net;
  },
  path: () => path,
  "path/posix": () => path,
  perf_hooks: () => ({ ...require("unenv/node/perf_hooks").default, performance }),
  process: () => process,
  readline: () => require("std:readline").default,
  stream: () => require("std:stream/index").default,
  "stream/consumers": () => require("std:stream/consumers"),
  "stream/promises": () => load("stream").promises,
  "stream/web": () => ({ ...require("web-streams-polyfill"), ...require("../web/transforms.js") }),
  string_decoder: () => require("node:string_decoder"),
  timers: () => ({ ...timers.functions, promises: timers.promises }),
  "timers/promises": () => timers.promises,
  url: () => require("unenv/node/url").default,
  util() {
    const util = {
      ...require("std:util/index").default,
      _extend: Object.assign,
      isArray: Array.isArray,
    };
    for (const name of /** @type {const} */ (["inspect", "format", "formatWithOptions"])) {
      const lazy = (/** @type {unknown[]} */ ...args) => require("./inspect.js")[name](...args);
      util[name] = Object.assign(lazy, util[name]);
    }
    return util;
  },
  "util/types": () => load("util").types,
  zlib() {
    const zlib = require("browserify-zlib");
    return { ...zlib, constants: zlib };
  },
  child_process: () => require("unenv/node/child_process").default,
  cluster: () => require("unenv/node/cluster").default,
  constants: () => require("unenv/node/constants").default,
  dgram: () => require("unenv/node/dgram").default,
  dns: () => require("unenv/node/dns").default,
  "dns/promises": () => require("unenv/node/dns/promises").default,
  http2: () => require("unenv/node/http2").default,
  os: () => ({ ...require("unenv/node/os").default, tmpdir: () => "/var/tmp" }),
  punycode: () => require("unenv/node/punycode").default,
  querystring: () => require("unenv/node/querystring").default,
  tls: () => require("unenv/node/tls").default,
  tty: () => require("unenv/node/tty").default,
  v8: () => require("unenv/node/v8").default,
  vm: () => require("unenv/node/vm").default,
  worker_threads: () => require("unenv/node/worker_threads").default,
};

const loaded = new Map();

/**
 * The app's `require`.
 * @param {string} specifier
 * @returns {any}
 */
export function load(specifier) {
  const name = specifier.replace(/^node:/, "");
  if (!Object.hasOwn(MODULES, name)) {
    const message = `Cannot find module '${specifier}': it is neither built in nor bundled; import it by a literal name`;
    throw Object.assign(new Error(message), { code: "MODULE_NOT_FOUND" });
  }
  if (!loaded.has(name)) loaded.set(name, MODULES[name]());
  return loaded.get(name);
}
load.cache = {};
process.getBuiltinModule = (/** @type {string} */ name) =>
  name.replace(/^node:/, "") in MODULES ? load(name) : undefined;
