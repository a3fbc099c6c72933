// The messages of `node:http`, as streams over those of the host.

import { Readable, Stream } from "node:stream";

import { concat } from "../web/bytes.js";
import { headerName, headerValue } from "../web/headers.js";

/** @import { Content, HeaderList, Source } from "../host/http.js" */

/** Beyond this, `write` asks its caller to wait for `drain`. */
const QUEUED_BYTES_MAX = 64 * 1024;
/** Node keeps only the first of each of these headers. */
const SINGLE =
  /^(age|authorization|content-(length|type)|etag|expires|from|if-(un)?modified-since|last-modified|location|max-forwards|referer|retry-after|server|user-agent)$/;
/** What `node:http` accepts in a header's value. */
const VALUE = /^[\t\x20-\x7e\x80-\xff]*$/;
export const START = Symbol("start");
export const ABORT = Symbol("abort");
export const DISCARD = Symbol("discard");

/** The host owns the connection. Frameworks only ask this object for its state. */
export class Socket extends Stream {
  readable = true;
  writable = true;
  destroyed = false;
  setTimeout() {
    return this;
  }
  setNoDelay() {
    return this;
  }
  setKeepAlive() {
    return this;
  }
  address() {
    return {};
  }
  end() {
    return this.destroy();
  }

  destroy() {
    if (this.destroyed) return this;
    Object.assign(this, { readable: false, writable: false, destroyed: true });
    this.emit("close");
    return this;
  }
}

export class IncomingMessage extends Readable {
  httpVersion = "1.1";
  httpVersionMajor = 1;
  httpVersionMinor = 1;
  complete = false;
  aborted = false;
  trailers = {};
  /** @type {Record<string, any>} */
  headers = {};
  #source;
  #isDiscarded = false;

  /** @param {Socket} socket @param {Source} [source] @param {HeaderList} list */
  constructor(socket, source, list = []) {
    super();
    this.socket = this.connection = socket;
    this.#source = source;
    this.rawHeaders = list.flat();
    for (const [name, value] of list) {
      if (name === "set-cookie") (this.headers[name] ??= []).push(value);
      else if (!Object.hasOwn(this.headers, name)) this.headers[name] = value;
      else if (!SINGLE.test(name)) this.headers[name] += (name === "cookie" ? "; " : ", ") + value;
    }
  }

  setTimeout() {
    return this;
  }

  _read() {
    const deliver = (/** @type {Uint8Array | undefined} */ chunk) => {
      this.complete = !chunk;
      this.push(chunk ?? null);
    };
    this.#source
      ?.read()
      .then(deliver, (cause) => this[ABORT](cause))
      .catch((error) => {
        reportError(error);
        this.socket?.destroy();
      });
  }

  /** @param {unknown} [cause] why the peer's message or connection has broken off */
  [ABORT](cause) {
    if (this.destroyed) return;
    this.destroy(Object.assign(new Error("aborted", { cause }), { code: "ECONNRESET" }));
    this.socket.destroy();
  }

  /** Drops an unread body, and keeps the connection. */
  [DISCARD]() {
    this.#isDiscarded = true;
    this.destroy();
  }

  /** @param {Error | null} error @param {(error: Error | null) => void} done */
  _destroy(error, done) {
    this.#source?.cancel();
    if (!this.readableEnded && !this.#isDiscarded) {
      this.aborted = true;
      this.emit("aborted");
      this.socket?.destroy();
    }
    done(this.listenerCount("error") > 0 ? error : null);
  }
}

export class OutgoingMessage extends Stream {
  writable = true;
  writableFinished = false;
  writableNeedDrain = false;
  writableLength = 0;
  finished = false;
  destroyed = false;
  closed = false;
  /** Whether the headers are fixed. Middleware reads it under this name. */
  _header = false;
  /** @type {(content: Content) => void} sends the headers */
  [START] = () => {};
  /** @type {Map<string, any>} */
  #headers = new Map();
  /** @type {Uint8Array[]} */
  #queue = [];
  /** @type {Function[]} */
  #callbacks = [];
  #hasStarted = false;
  #wake = () => {};

  constructor(socket = new Socket()) {
    super();
    this.socket = this.connection = socket;
    socket.on("close", () => this.destroy());
  }

  get headersSent() {
    return this._header;
  }
  get writableEnded() {
    return this.finished;
  }

  /** @param {string} name @param {any} value */
  setHeader(name, value) {
    requireUnsent(this);
    if (value === undefined) throw new TypeError(`the header ${name} needs a value`);
    if (!VALUE.test(value)) {
      const error = new TypeError(`Invalid character in header content ["${name}"]`);
      throw Object.assign(error, { code: "ERR_INVALID_CHAR" });
    }
    this.#headers.set(headerName(name), value);
    return this;
  }

  /** @param {Map<string, unknown> | Headers} headers */
  setHeaders(headers) {
    for (const [name] of headers) this.removeHeader(name);
    for (const [name, value] of headers) this.appendHeader(name, value);
    return this;
  }

  /** @param {string} name @param {unknown} value */
  appendHeader(name, value) {
    return this.setHeader(
      name,
      this.hasHeader(name) ? [this.getHeader(name), value].flat() : value,
    );
  }
  /** @param {string} name */
  getHeader(name) {
    return this.#headers.get(name.toLowerCase());
  }
  /** @param {string} name */
  hasHeader(name) {
    return this.#headers.has(name.toLowerCase());
  }
  /** @param {string} name */
  removeHeader(name) {
    this.#headers.delete(name.toLowerCase());
  }
  getHeaders() {
    return Object.fromEntries(this.#headers);
  }
  getHeaderNames() {
    return [...this.#headers.keys()];
  }
  setTimeout() {
    return this;
  }
  cork() {}
  uncork() {}
  _implicitHeader() {
    this._header = true;
  }

  flushHeaders() {
    if (!this._header) this._implicitHeader();
    if (this.#hasStarted) return;
    this.#hasStarted = true;
    this[START]({ read: () => this.#read(), cancel: () => this.destroy() });
  }

  /** @param {any[]} args the chunk, and optionally its encoding and a callback */
  write(...args) {
    if (this.finished || this.destroyed) {
      const done = args.at(-1);
      if (typeof done === "function") process.nextTick(done, new Error("write after end"));
      return false;
    }
    this.#enqueue(args);
    this.flushHeaders();
    this.writableNeedDrain = this.writableLength >= QUEUED_BYTES_MAX;
    return !this.writableNeedDrain;
  }

  /** @param {any[]} args as for `write`, but the chunk is optional */
  end(...args) {
    if (this.finished || this.destroyed) return this;
    this.#enqueue(args);
    if (!this._header) this._implicitHeader();
    this.finished = true;
    if (this.#hasStarted) return this;
    this.#hasStarted = true;
    this[START](this.#take());
    queueMicrotask(() => this.#finish());
    return this;
  }

  /** @param {unknown} [error] */
  destroy(error) {
    if (this.destroyed) return this;
    this.destroyed = true;
    this.errored = error;
    this.#wake();
    queueMicrotask(() => {
      this.closed = true;
      if (!this.writableFinished) this.socket.destroy();
      this.emit("close");
    });
    return this;
  }

  /** @param {any[]} args */
  #enqueue(args) {
    if (typeof args.at(-1) === "function") this.#callbacks.push(args.pop());
    const chunk = typeof args[0] === "string" ? Buffer.from(args[0], args[1]) : args[0];
    this.#wake();
    if (!chunk) return;
    if (!(chunk instanceof Uint8Array))
      throw new TypeError(`a chunk must be a string or a Buffer, got ${typeof chunk}`);
    this.#queue.push(chunk);
    this.writableLength += chunk.length;
  }

  #take() {
    const bytes = concat(this.#queue.splice(0));
    this.writableLength = 0;
    for (const callback of this.#callbacks.splice(0)) process.nextTick(callback);
    if (this.writableNeedDrain) queueMicrotask(() => this.emit("drain"));
    this.writableNeedDrain = false;
    return bytes;
  }

  async #read() {
    while (this.#queue.length + this.#callbacks.length === 0) {
      if (this.finished) return void this.#finish();
      if (this.destroyed)
        throw this.errored ?? new Error("the message was destroyed before its end");
      await new Promise((resolve) => (this.#wake = () => resolve(undefined)));
    }
    return this.#take();
  }

  #finish() {
    this.writableFinished = true;
    this.emit("finish");
  }
}

/** @param {OutgoingMessage} message */
export function requireUnsent(message) {
  if (!message._header) return;
  throw Object.assign(new Error("cannot set headers after they are sent"), {
    code: "ERR_HTTP_HEADERS_SENT",
  });
}

/** @param {OutgoingMessage} message */
export function headerList(message) {
  /** @type {HeaderList} */
  const list = [];
  for (const name of message.getHeaderNames()) {
    for (const value of [message.getHeader(name)].flat()) list.push([name, headerValue(value)]);
  }
  return list;
}
