// The server of `node:http`. `listen` opens no port: it makes the server the task's handler.

import { EventEmitter } from "node:events";
import { exitWithCode } from "wasi:cli/exit@0.3.0";

import { departures } from "../host/life.js";
import { hold } from "../host/timers.js";
import {
  ABORT,
  DISCARD,
  headerList,
  IncomingMessage,
  OutgoingMessage,
  requireUnsent,
  Socket,
  START,
} from "./messages.js";

/** @import { HeaderList, IncomingRequest, Reply, Source } from "../host/http.js" */

/** The host sets it in place of `Upgrade`, if the connection can become a WebSocket. */
const UPGRADE_MARK = "skep-upgrade";
/** A response reaches the host a few turns after it has finished. */
const LAST_WRITES_MILLISECONDS = 50;
/** @type {Source} */
const EMPTY = { read: async () => undefined, cancel() {} };
const TRACK = Symbol("track");
const END_STREAMS = Symbol("end streams");
const FAIL = Symbol("fail");

/** @type {Server | undefined} the one that gets the task's requests */
export let serving;
/** @type {(server: Server) => void} */
let announce;
/** @type {Promise<Server>} the first server that listens */
export const listening = new Promise((resolve) => (announce = resolve));

class ServerRequest extends IncomingMessage {
  /** @type {(error: unknown) => void} */
  [FAIL] = reportError;
  /** An own property, because Express replaces the prototype. */
  emit = emitGuarded;
  /** By these, `node:stream` knows to keep the connection when it destroys the request. */
  _consuming = false;
  _dumped = false;
}

/**
 * Lets an error in a request's listener fail only that request.
 * @this {ServerRequest} @param {[string, ...unknown[]]} args
 */
function emitGuarded(...args) {
  try {
    return EventEmitter.prototype.emit.apply(this, args);
  } catch (error) {
    this[FAIL](error);
    return true;
  }
}

export class ServerResponse extends OutgoingMessage {
  statusCode = 200;

  /** @param {IncomingMessage} request */
  constructor(request) {
    super(request.socket);
    this.req = request;
  }

  /** @param {number} status @param {any} [message] @param {any} [headers] */
  writeHead(status, message, headers = typeof message === "string" ? undefined : message) {
    requireUnsent(this);
    if (!(status >= 200 && status <= 999))
      throw new RangeError(`a status must be between 200 and 999, got ${status}`);
    this.statusCode = status | 0;
    if (!Array.isArray(headers)) for (const name in headers) this.setHeader(name, headers[name]);
    else {
      const flat = Array.isArray(headers[0]) ? headers.flat() : headers;
      for (let at = 0; at < flat.length; at += 2) this.removeHeader(flat[at]);
      for (let at = 0; at < flat.length; at += 2) this.appendHeader(flat[at], flat[at + 1]);
    }
    this._header = true;
    return this;
  }

  _implicitHeader() {
    this.writeHead(this.statusCode);
  }

  /**
   * Frameworks answer an `upgrade` event this way, unless they accept it.
   * @param {any} socket
   */
  assignSocket(socket) {
    this.socket = this.connection = socket;
    this[START] = async (content) => {
      const lines = headerList(this).map(([name, value]) => `${name}: ${value}\r\n`);
      socket.write(`HTTP/1.1 ${this.statusCode}\r\n${lines.join("")}\r\n`, "latin1");
      if (content instanceof Uint8Array) return socket.end(content);
      try {
        for (let chunk; (chunk = await content?.read()); ) socket.write(chunk);
        socket.end();
      } catch {
        socket.destroy();
      }
    };
  }

  detachSocket() {
    this[START] = () => {};
  }
}

export class Server extends EventEmitter {
  listening = false;
  #port = 0;
  /** @type {Set<{destroy(): unknown}>} the sockets of the open requests and WebSockets */
  #sockets = new Set();
  #isClosing = false;
  #isReferenced = true;
  /** @type {(() => void) | undefined} */
  #release;

  /** @param {any[]} args options, a listener or both */
  constructor(...args) {
    super();
    if (typeof args.at(-1) === "function") this.on("request", args.at(-1));
  }

  /** @param {any[]} args */
  listen(...args) {
    if (typeof args.at(-1) === "function") this.once("listening", args.pop());
    this.#port = Number(args[0]?.port ?? args[0]) || 80;
    if (!serving?.listening) serving = this;
    // Fastify opens a server for each address of a host name.
    else if (serving.#port !== this.#port) {
      console.warn(
        `Warning: the server on port ${this.#port} gets no requests, because a task serves only its first; ` +
          "attach its handlers to that server, or run it as another service",
      );
    }
    this.listening = true;
    this.#update();
    queueMicrotask(() => this.emit("listening"));
    announce(this);
    return this;
  }

  /** @param {(error?: Error) => void} [done] */
  close(done) {
    const error = this.listening
      ? undefined
      : Object.assign(new Error("Server is not running."), { code: "ERR_SERVER_NOT_RUNNING" });
    if (done) this.once("close", () => done(error));
    this.listening = false;
    this.#isClosing = true;
    this.#update();
    return this;
  }

  closeAllConnections() {
    for (const socket of this.#sockets) if (socket instanceof Socket) socket.destroy();
  }
  [END_STREAMS]() {
    for (const socket of /** @type {Set<any>} */ (this.#sockets))
      if (socket._httpMessage?.headersSent !== false) socket.destroy();
  }
  /** The host owns idle connections, so the server has none. */
  closeIdleConnections() {}
  /** @param {(error: null, count: number) => void} done */
  getConnections(done) {
    queueMicrotask(() => done(null, this.#sockets.size));
    return this;
  }
  address() {
    return this.listening ? { address: "0.0.0.0", family: "IPv4", port: this.#port } : null;
  }
  setTimeout() {
    return this;
  }
  ref() {
    this.#isReferenced = true;
    return this.#update();
  }
  unref() {
    this.#isReferenced = false;
    return this.#update();
  }

  /**
   * Counts a connection as open until the result is called.
   * @param {{destroy(): unknown}} socket @param {number} request
   */
  [TRACK](socket, request) {
    this.#sockets.add(socket);
    departures.set(request, () => socket.destroy());
    return () => {
      this.#sockets.delete(socket);
      departures.delete(request);
      if (this.#isClosing) this.#update();
    };
  }

  #update() {
    const isClosed = this.#isClosing && this.#sockets.size === 0;
    if (isClosed) {
      this.#isClosing = false;
      queueMicrotask(() => this.emit("close"));
    }
    if (this.#isReferenced && (this.listening || this.#isClosing)) this.#release ??= hold();
    else {
      this.#release?.();
      this.#release = undefined;
    }
    return this;
  }
}

/** What SIGTERM does without a listener: the program exits, but first responds to its requests. */
export function stopServing() {
  const exit = () => setTimeout(() => exitWithCode(0), LAST_WRITES_MILLISECONDS);
  serving?.[END_STREAMS]();
  serving?.getConnections((_, count) => (count > 0 ? serving?.close(exit) : exitWithCode(0)));
}

/** @param {IncomingRequest} incoming @returns {Reply | Promise<Reply>} */
export function dispatch(incoming) {
  const server = serving;
  if (!server?.listening) return { status: 503, headers: [], body: null };
  const headers = incoming.headersWithHost();
  const mark = headers.findIndex((header) => header[0] === UPGRADE_MARK);
  if (mark < 0) return dispatchRequest(server, incoming, headers, incoming);
  headers.splice(mark, 1, ["upgrade", "websocket"], ["connection", "Upgrade"]);
  if (server.listenerCount("upgrade") === 0) return dispatchRequest(server, incoming, headers, EMPTY);
  return new Promise((resolve, reject) => {
    const socket = new (require("./upgrade.js").UpgradeSocket)(incoming, resolve);
    const request = Object.assign(requestOf(socket, incoming, headers, EMPTY), { upgrade: true });
    socket.on("close", server[TRACK](socket, incoming.number));
    const fail = (/** @type {unknown} */ error) => {
      if (socket.bytesWritten > 0) console.error(error);
      reject(error);
      socket.destroy();
    };
    emit(server, "upgrade", [request, socket, Buffer.alloc(0)], fail);
  });
}

/** @param {any} socket @param {IncomingRequest} incoming @param {HeaderList} headers @param {Source} body */
function requestOf(socket, { method, path: url, scheme }, headers, body) {
  const request = Object.assign(new ServerRequest(socket, body, headers), { method, url });
  const remoteAddress = request.headers["x-forwarded-for"]?.split(",").at(-1).trim();
  Object.assign(socket, { remoteAddress, encrypted: scheme === "https" });
  // The host removes this header, and body parsers skip a request without it or a length.
  if (request.headers["content-type"] && !request.headers["content-length"] && method !== "GET") {
    request.headers["transfer-encoding"] = "chunked";
  }
  return request;
}

/**
 * Calls an event's listeners. An error fails only their request, where Node.js would exit.
 * @param {Server} server @param {string} event @param {unknown[]} args @param {(error: unknown) => void} fail
 */
function emit(server, event, args, fail) {
  try {
    for (const listener of server.rawListeners(event)) listener.apply(server, args)?.catch?.(fail);
  } catch (error) {
    fail(error);
  }
}

/**
 * @param {Server} server @param {IncomingRequest} incoming @param {HeaderList} headers @param {Source} body
 * @returns {Promise<Reply>}
 */
function dispatchRequest(server, incoming, headers, body) {
  const socket = new Socket();
  const request = requestOf(socket, incoming, headers, body);
  if (body === incoming) incoming.retain();
  const response = new ServerResponse(request);
  Object.assign(socket, { _httpMessage: response });
  const untrack = server[TRACK](socket, incoming.number);
  return new Promise((resolve, reject) => {
    response[START] = (content) => {
      const status = response.statusCode;
      const isEmpty =
        content instanceof Uint8Array &&
        (incoming.method === "HEAD" || status === 204 || status === 304);
      resolve({ status, headers: headerList(response), body: isEmpty ? null : content });
    };
    response.on("finish", () => response.destroy());
    response.on("close", () => {
      untrack();
      if (!response.writableFinished) {
        if (response.errored) reject(response.errored);
        else resolve({ status: 500, headers: [], body: null });
      }
      const hasReader = request.listenerCount("data") + request.listenerCount("readable") > 0;
      if (!response.writableFinished) request[ABORT]();
      else if (!(hasReader || request.readableFlowing)) request[DISCARD]();
    });
    request[FAIL] = (error) =>
      response.finished || response.destroyed ? console.error(error) : response.destroy(error);
    emit(server, "request", [request, response], request[FAIL]);
  });
}
