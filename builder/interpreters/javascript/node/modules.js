// The modules that an app can import without installing them. Each loads on first use.

import { builtinModules } from "unenv/node/module";

import { script } from "../host/lazy.js";
import * as timers from "../host/timers.js";
import { refusals, refuse, refusing } from "../host/unsupported.js";
import path from "./path.js";

const ONE_THREAD = "a task has one thread, so add replicas or another service";

/** @param {string} module @param {string[]} names */
const partOf = (module, names) => Object.fromEntries(names.map((it) => [it, load(module)[it]]));

/** Leaves out what a library has beyond Node.js. @param {object} module @param {RegExp} names */
const without = (module, names) =>
  Object.fromEntries(Object.entries(module).filter(([name]) => !names.test(name)));

/** @type {Record<string, () => any>} */
export const MODULES = {
  skep() {
    const { database, env, store, variable } = require("../host/skep.js");
    return { database, env, store, variable };
  },
  "cloudflare:node": () => require("../cloudflare/node.js"),
  "cloudflare:workers": () => require("../cloudflare/worker.js").workers,
  // The packages with which others load their native addons.
  bindings: () => (/** @type {any} */ wanted) => {
    const name = String(wanted?.bindings ?? wanted).replace(/\.node$/, "");
    if (name === "better_sqlite3") return require("../sqlite/better.js").default;
    if (name === "node_sqlite3") return require("../sqlite/callbacks.js").default;
    return refuse(`the native addon ${name}`, "use a package that is written in JavaScript");
  },
  "node-gyp-build": () => (/** @type {string} */ directory) =>
    directory.endsWith("/argon2")
      ? require("../crypto/passwords.js").argon2Addon
      : refuse(`the native addon of ${directory}`, "use a package that is written in JavaScript"),
  bcrypt: () => require("../crypto/passwords.js").bcrypt,
  bcryptjs: () => load("bcrypt"),
  "thread-stream": () => script("transport").ThreadStream,
  // The loader translates TypeScript without it.
  "ts-node/register": () => ({}),
  "ts-node/register/transpile-only": () => ({}),
  _http_agent: () => partOf("http", ["Agent", "globalAgent"]),
  _http_client: () => partOf("http", ["ClientRequest"]),
  _http_common: () => ({
    ...refusals("_http_common", ["HTTPParser", "_checkInvalidHeaderChar", "_checkIsHttpToken"]),
    methods: load("http").METHODS,
  }),
  _http_incoming: () => partOf("http", ["IncomingMessage"]),
  _http_outgoing: () =>
    partOf("http", ["OutgoingMessage", "validateHeaderName", "validateHeaderValue"]),
  _http_server: () => partOf("http", ["STATUS_CODES", "Server", "ServerResponse"]),
  _stream_duplex: () => load("stream").Duplex,
  _stream_passthrough: () => load("stream").PassThrough,
  _stream_readable: () => load("stream").Readable,
  _stream_transform: () => load("stream").Transform,
  _stream_wrap: () => require("./tls.js").JSStreamSocket,
  _stream_writable: () => load("stream").Writable,
  _tls_common: () => partOf("tls", ["SecureContext", "createSecureContext"]),
  _tls_wrap: () => partOf("tls", ["Server", "TLSSocket", "connect", "createServer"]),
  assert: () => require("std:assert/index").default,
  "assert/strict": () => load("assert").strict,
  async_hooks() {
    const { AsyncLocalStorage, AsyncResource } = require("./async_hooks.js");
    const hooks = require("unenv/node/async_hooks").default;
    const refused = refusing("async_hooks", hooks, "use AsyncLocalStorage");
    return { ...refused, AsyncLocalStorage, AsyncResource };
  },
  buffer: () => ({ ...require("./buffer.js") }),
  console: () => console,
  crypto: () => require("./crypto.js").default,
  diagnostics_channel: () =>
    without(require("std:diagnostics-channel").default, /^TracingChannel$/),
  events: () => require("./events.js"),
  fs: () => require("./fs.js").default,
  "fs/promises": () => load("fs").promises,
  http: () => require("./http.js").httpModule("http:"),
  https: () => require("./http.js").httpModule("https:"),
  module: () => require("../loader/commonjs.js").Module,
  net: () => require("./net.js").default,
  path: () => path,
  "path/posix": () => path,
  "path/win32": () => path.win32,
  perf_hooks: () => require("./performance.js").default,
  process: () => process,
  readline: () => require("std:readline").default,
  "readline/promises": () => load("readline").promises,
  sqlite: () => require("./sqlite.js").default,
  stream: () => require("./stream.js").default,
  "stream/consumers": () => without(require("std:stream/consumers"), /^default$/),
  "stream/promises": () => load("stream").promises,
  "stream/web": () => ({ ...require("web-streams-polyfill"), ...require("../web/transforms.js") }),
  string_decoder: () => require("std:string-decoder").default,
  test: () => script("test").default,
  "test/reporters": () => refusals("test/reporters", ["dot", "junit", "lcov", "spec", "tap"]),
  timers: () => ({ ...timers.functions, promises: timers.promises }),
  "timers/promises": () => timers.promises,
  url: () => require("./url.js").default,
  util: () => require("./util.js").default,
  "util/types": () => load("util").types,
  zlib: () => require("./zlib.js").default,
  child_process: () =>
    refusing("child_process", require("unenv/node/child_process").default, ONE_THREAD),
  cluster: () =>
    Object.assign(
      require("unenv/node/cluster").default,
      refusals(
        "cluster",
        ["Worker", "disconnect", "fork", "setupMaster", "setupPrimary"],
        ONE_THREAD,
      ),
    ),
  constants: () => without(require("unenv/node/constants").default, /^EXTENSIONLESS_/),
  dgram: () => refusals("dgram", ["Socket", "createSocket"]),
  dns: () => require("./dns.js").default,
  "dns/promises": () => load("dns").promises,
  domain: () => refusals("domain", ["Domain", "create", "createDomain"], "use AsyncLocalStorage"),
  http2: () => refusing("http2", require("unenv/node/http2").default, "use node:http or fetch"),
  inspector: () => ({ ...refusals("inspector", ["Session", "open"]), url: () => undefined }),
  "inspector/promises": () => load("inspector"),
  repl: () => refusals("repl", ["REPLServer", "start"]),
  sea: () => ({
    ...refusals("sea", ["getAsset", "getAssetAsBlob", "getRawAsset"]),
    isSea: () => false,
  }),
  sys: () => load("util"),
  trace_events: () => refusals("trace_events", ["createTracing", "getEnabledCategories"]),
  wasi: () => refusals("wasi", ["WASI"], "run the module as a service of its own"),
  os: () => require("./os.js").default,
  punycode: () => require("unenv/node/punycode").default,
  querystring: () => require("unenv/node/querystring").default,
  tls: () => require("./tls.js").default,
  tty: () => ({
    ...refusals("tty", ["ReadStream", "WriteStream"]),
    isatty: require("./stdio.js").isatty,
  }),
  v8() {
    const library = require("unenv/node/v8").default;
    return {
      ...refusing("v8", library, "the engine is QuickJS"),
      ...require("./usage.js").ofV8,
      promiseHooks: refusing("v8.promiseHooks", library.promiseHooks),
      startupSnapshot: {
        ...refusing("v8.startupSnapshot", library.startupSnapshot),
        isBuildingSnapshot: () => false,
      },
    };
  },
  vm: () => require("./vm.js").default,
  worker_threads() {
    const library = require("unenv/node/worker_threads").default;
    // Libraries mark their objects as they create them. No message could carry one anyway.
    const { getEnvironmentData, setEnvironmentData, markAsUncloneable, markAsUntransferable } =
      library;
    return {
      ...refusing("worker_threads", library, ONE_THREAD),
      ...{ getEnvironmentData, setEnvironmentData, markAsUncloneable, markAsUntransferable },
      ...script("channels"),
    };
  },
};

/** These exist only after `node:`, so that packages can have their names. */
const PREFIXED = ["sea", "sqlite", "test", "test/reporters"];

/** @param {string} specifier */
export const isProvided = (specifier) =>
  Object.hasOwn(MODULES, specifier.replace(/^node:/, "")) && !PREFIXED.includes(specifier);

/** The names of Node's own modules. */
export const BUILT_IN = Object.keys(MODULES)
  .filter((name) => PREFIXED.includes(name) || builtinModules.includes(name))
  .map((name) => (PREFIXED.includes(name) ? `node:${name}` : name));

const loaded = new Map();

/** Node's factories are plain functions, so programs can write `new http.createServer`. @param {any} module */
function allowNew(module) {
  for (const name of Object.keys(module).filter((it) => /^(create[A-Z]|connect$)/.test(it))) {
    const make = module[name];
    if (typeof make !== "function" || make.prototype) continue;
    /** @this {unknown} @param {unknown[]} args */
    const plain = function (...args) {
      return make.apply(new.target ? module : this, args);
    };
    Reflect.set(
      module,
      name,
      Object.defineProperties(plain, Object.getOwnPropertyDescriptors(make)),
    );
  }
  return module;
}

/** @param {string} specifier of a module that is provided @returns {any} */
export function load(specifier) {
  const name = specifier.replace(/^node:/, "");
  if (!loaded.has(name)) loaded.set(name, allowNew(MODULES[name]()));
  return loaded.get(name);
}
process.getBuiltinModule = (/** @type {string} */ name) =>
  isProvided(name) ? load(name) : undefined;
