// The server of `node:net`, which that of `node:http` extends.

import { EventEmitter } from "node:events";

import { isIP } from "std:net/ip";
import { normalizeArgs } from "std:net/normalize";

import { captureAll, withCaptured } from "../host/context.js";
import { Listener, resolve, systemError } from "../host/sockets.js";
import { nextTick, runTicks } from "../host/ticks.js";
import { hold } from "../host/timers.js";
import { refuse } from "../host/unsupported.js";
import { coded, invalidArgType, invalidArgValue, requireSignal, toPort } from "./errors.js";
import { base } from "./legacy.js";

/** @import { Connection } from "../host/sockets.js" */
/** @typedef {{local: any, close(): unknown, keepsAlive: boolean}} Binding */

export const ACCEPT = Symbol("accept");
export const ALIAS = Symbol("alias");
/** A subclass may return a `Binding` in place of a socket. */
export const BIND = Symbol("bind");
export const CONNECTIONS = Symbol("connections");
export const KEEPS_ALIVE = Symbol("keeps alive");
export const UNTRACK = Symbol("untrack");

export const LOOPBACK = /^(localhost\.?|127(\.\d+){3}|0\.0\.0\.0|\[?::1?\]?)$/i;

/**
 * Only a command lives for its sockets. Any other task lives for its requests. A companion is a
 * command that the project starts beside its server.
 */
export const task = { isCommand: false, isCompanion: false };

/**
 * The port of the task's handler and the paths of Unix sockets, which have no socket of their own.
 * The program reaches each through another port of the loopback.
 * @type {Map<string | number, {port(): number}>}
 */
const aliases = new Map();
/** @type {Set<Promise<void>>} each frees a port when its task has cancelled the wait for a client */
const closing = new Set();

/** @param {string | number} name a path or a port @param {string} [host] */
export const aliasOf = (name, host) =>
  LOOPBACK.test(host || "localhost") ? aliases.get(name) : undefined;

export class Server extends base(EventEmitter) {
  /** @type {Binding | null} */
  _handle = null;
  /** @type {number | undefined} */
  maxConnections;
  /** @type {Set<any>} */
  [CONNECTIONS] = new Set();
  #options;
  #attempts = 0;
  #isClosing = false;
  #isReferenced = true;
  /** @type {unknown} */
  #freed;
  /** @type {(() => void) | undefined} */
  #release;

  /** @param {any} [options] @param {any} [listener] */
  constructor(options, listener) {
    super();
    if (typeof options === "function") [options, listener] = [{}, options];
    if (options != null && typeof options !== "object")
      throw invalidArgType("options", "Object", options);
    this.#options = options ?? {};
    this.allowHalfOpen = Boolean(options?.allowHalfOpen);
    this.pauseOnConnect = Boolean(options?.pauseOnConnect);
    if (typeof listener === "function") this.on("connection", listener);
  }

  get listening() {
    return Boolean(this._handle);
  }

  /** @param {any[]} args */
  listen(...args) {
    const [options, listener] = normalizeArgs(args);
    if (this._handle) {
      const message = "Listen method has been called more than once without closing.";
      throw coded("ERR_SERVER_ALREADY_LISTEN", message);
    }
    if (options.fd !== undefined || options._handle) refuse("listening on a descriptor");
    const { path, host, signal } = options;
    const given = args.length === 0 || typeof args[0] === "function" ? 0 : options.port;
    const hasPort = given === 0 || ("port" in options && !(given == null && path));
    if (hasPort ? !/^(number|string)$/.test(typeof (given ?? 0)) : typeof path !== "string")
      throw invalidArgValue("options", options, 'must have the property "port" or "path"');
    const name = hasPort ? toPort(given ?? 0, "options.port") : path;
    requireSignal(signal);
    if (listener) this.once("listening", listener);
    if (signal?.aborted) nextTick(() => this.close());
    else signal?.addEventListener("abort", () => this.close(), { once: true });
    this.#open(name, host === "localhost" ? "127.0.0.1" : host || "::", ++this.#attempts);
    return this;
  }

  /** @param {string | number} name @param {string} host @param {number} attempt */
  #open(name, host, attempt) {
    if (attempt !== this.#attempts) return;
    const fail = (/** @type {unknown} */ error) => nextTick(() => this.emit("error", error));
    /** @param {Promise<string>} next */
    const retry = (next) => next.then((it) => this.#open(name, it, attempt), fail).finally(hold());
    try {
      this._handle = this[BIND](name, host);
    } catch (/** @type {any} */ error) {
      if (error.code === "EADDRINUSE" && closing.size > 0)
        return void retry(Promise.all(closing).then(() => host));
      if (!error.syscall) throw error;
      return fail(error);
    }
    if (!this._handle) return void retry(resolve(host, 0).then(([first]) => first.address));
    this.#update();
    nextTick(() => attempt === this.#attempts && this.emit("listening"));
  }

  /** @param {string | number} name @param {string} host @returns {Binding | null} null for a name */
  [BIND](name, host) {
    if (aliases.has(name)) {
      const at = typeof name === "string" ? { hostname: name } : { address: host, port: name };
      throw systemError({ tag: "address-in-use" }, "listen", at);
    }
    const keepsAlive = this[KEEPS_ALIVE](name);
    if (typeof name === "string") return { local: name, close: this[ALIAS](name), keepsAlive };
    return isIP(host) ? { ...this.#accept(host, name), keepsAlive } : null;
  }

  /** @type {(name: string | number) => boolean} */
  [KEEPS_ALIVE]() {
    return task.isCommand;
  }

  /** Lets the program connect to `name` until the result is called. @param {string | number} name */
  [ALIAS](name) {
    /** @type {Omit<Binding, "keepsAlive"> | undefined} */
    let socket;
    aliases.set(name, { port: () => (socket ??= this.#accept("127.0.0.1", 0)).local.port });
    return () => (aliases.delete(name), socket?.close());
  }

  /** @param {string} address @param {number} port */
  #accept(address, port) {
    const [listener, context] = [new Listener(address, port), captureAll()];
    const run = async () => {
      for (let connection; (connection = await listener.accept());) {
        try {
          withCaptured(context, this.#admit.bind(this, connection));
        } catch (error) {
          reportError(error);
        }
        runTicks();
      }
    };
    const ended = run().catch(reportError);
    function close() {
      listener.close();
      closing.add(ended);
      return ended.then(() => closing.delete(ended));
    }
    return { local: listener.local, close };
  }

  /** @param {Connection} connection */
  #admit(connection) {
    const { blockList, highWaterMark } = this.#options;
    const { allowHalfOpen } = this;
    const socket = new (require("./net.js").Socket)({ allowHalfOpen, highWaterMark });
    socket[ACCEPT](connection, this.pauseOnConnect);
    const { localAddress, localPort, localFamily, remoteAddress, remotePort, remoteFamily } =
      socket;
    if (blockList?.check(remoteAddress, remoteFamily)) return void socket.destroy();
    if (this[CONNECTIONS].size >= (this.maxConnections ?? Infinity)) {
      socket.destroy();
      const remote = { remoteAddress, remotePort, remoteFamily };
      return void this.emit("drop", { localAddress, localPort, localFamily, ...remote });
    }
    this[CONNECTIONS].add(Object.assign(socket, { server: this, _server: this }));
    socket.on("close", () => this[UNTRACK](socket));
    this.emit("connection", socket);
  }

  /** @param {unknown} socket */
  [UNTRACK](socket) {
    this[CONNECTIONS].delete(socket);
    if (this.#isClosing) this.#update();
  }

  /** @param {(error?: Error) => void} [done] */
  close(done) {
    const error = !this._handle && coded("ERR_SERVER_NOT_RUNNING", "Server is not running.");
    if (typeof done === "function") this.once("close", error ? () => done(error) : done);
    this.#attempts++;
    this.#freed = this._handle?.close();
    this._handle = null;
    this.#isClosing = true;
    return this.#update();
  }

  async [Symbol.asyncDispose]() {
    if (this._handle) await new Promise((done) => this.close(done));
  }

  /** @param {(error: null, count: number) => void} done */
  getConnections(done) {
    nextTick(done, null, this[CONNECTIONS].size);
    return this;
  }
  address() {
    const local = this._handle?.local ?? null;
    return local?.port ? { ...local } : local;
  }
  ref() {
    this.#isReferenced = true;
    return this.#update();
  }
  unref() {
    this.#isReferenced = false;
    return this.#update();
  }
  hasRef() {
    return this.#isReferenced;
  }

  #update() {
    if (this.#isClosing && this[CONNECTIONS].size === 0) {
      this.#isClosing = false;
      const emit = () => nextTick(() => this.emit("close"));
      if (this.#freed instanceof Promise) this.#freed.then(emit).then(hold());
      else emit();
    }
    // A real socket keeps the loop running by itself, but the handler's requests do not.
    const isBusy = this._handle ? this._handle.keepsAlive : this.#isClosing && !task.isCommand;
    if (this.#isReferenced && isBusy) this.#release ??= hold("TCPServerWrap");
    else this.#release = void this.#release?.();
    return this;
  }
}
