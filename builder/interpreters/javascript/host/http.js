// Messages of `wasi:http`, for both the Fetch API and `node:http`.

import host from "skep:interpreter/process@0.1.0";
import client from "wasi:http/client@0.3.0";
import types from "wasi:http/types@0.3.0";

import { CHUNK_BYTES_MAX, fromLatin1, pieces, toLatin1 } from "../web/bytes.js";
import { newFuture, newStream } from "./streams.js";
import { park } from "./tasks.js";
import { hold } from "./timers.js";

/**
 * @typedef {[string, string][]} HeaderList names are in lowercase
 * @typedef {{read(): Promise<Uint8Array | undefined>, cancel(reason?: unknown): unknown}} Source
 * @typedef {Uint8Array | Source | null} Content
 * @typedef {{status: number, headers: HeaderList, body: Content}} Reply
 */

/**
 * @typedef {object} Exchange what a streamed body belongs to
 * @property {(error: unknown) => void} report takes the error of the body's source
 * @property {() => void} [abort] called if the peer leaves
 * @property {() => void} [retain]
 * @property {() => void} [release]
 * @property {(reason: unknown) => void} [stop] set by `pump`, to break the body off
 */

/** The host manages connections, and refuses these headers. */
const FORBIDDEN = new Set([
  "connection",
  "host",
  "http2-settings",
  "keep-alive",
  "proxy-authenticate",
  "proxy-authorization",
  "proxy-connection",
  "te",
  "transfer-encoding",
  "upgrade",
]);
/** @type {Record<string, string>} Node's codes, by which clients decide to try again */
const CODES = {
  "connection-refused": "ECONNREFUSED",
  "connection-terminated": "ECONNRESET",
  "connection-timeout": "ETIMEDOUT",
  "HTTP-response-incomplete": "ECONNRESET",
};
/** The limit of `wasi:http`. */
const STATUS_MAX = 599;
const OK = { tag: "ok", val: null };
/** The handler's result after `host.respond`, which the host ignores. */
const SENT = { tag: "err", val: { tag: "internal-error", val: null } };
const NO_BYTES = new Uint8Array();
/** In a request's head, the headers follow the method, the scheme, the path and the authority. */
const FIRST_HEADER = 4;

let hasShortCalls = false;

/** Call it if the node has `read-head` and `respond`. */
export function useShortCalls() {
  hasShortCalls = true;
}

/** @param {any} message @returns {HeaderList} */
function readHeaders(message) {
  const fields = message.getHeaders();
  /** @type {[string, Uint8Array][]} */
  const list = fields.copyAll();
  fields[Symbol.dispose]();
  return list.map((field) => [field[0], toLatin1(field[1])]);
}

/** @param {any} request @returns {string[]} */
function readHead(request) {
  if (hasShortCalls) return host.readHead(request).split("\n");
  const { tag, val } = request.getMethod();
  return [
    val ?? tag.toUpperCase(),
    request.getScheme()?.tag === "HTTPS" ? "https" : "http",
    request.getPathWithQuery() ?? "/",
    request.getAuthority() ?? "localhost",
    ...readHeaders(request).flatMap((header) => (header[0] === "host" ? [] : header)),
  ];
}

/** The body of a received request or response. */
export class Incoming {
  #message;
  #type;
  #users = 1;
  /** @type {any} */
  #body;
  #isReading = false;
  /** @type {{error?: unknown} | undefined} */
  #end;

  /** @param {any} message @param {any} type */
  constructor(message, type) {
    this.#message = message;
    this.#type = type;
  }

  /** Keeps the body readable until one more `release`. */
  retain() {
    this.#users++;
  }

  /** The host does not reuse an instance that keeps a request. */
  release() {
    if (--this.#users === 0 && !this.#isReading) this.cancel();
  }

  /** The next chunk, or nothing at the end. Throws if the body was cut short. */
  async read(bytesMax = CHUNK_BYTES_MAX) {
    this.#requireIntact();
    if (this.#end) return undefined;
    const { stream, trailers } = (this.#body ??= this.#open());
    const release = hold();
    this.#isReading = true;
    try {
      const chunk = await stream.read(bytesMax);
      this.#requireIntact();
      if (chunk.length > 0) return /** @type {Uint8Array} */ (chunk);
      const { tag, val } = await trailers.read();
      if (tag === "err") throw new TypeError(`the body is incomplete: ${val.tag}`);
      val?.[Symbol.dispose]();
      this.#end = {};
    } catch (error) {
      this.#end = { error };
      throw error;
    } finally {
      this.#isReading = false;
      release();
      if (this.#end) this.#close();
    }
  }

  /** @param {unknown} [error] */
  cancel(error) {
    if (this.#end) return;
    this.#end = { error };
    if (!this.#body) this.#message[Symbol.dispose]();
    else if (this.#isReading) this.#body.stream.cancelRead();
    else this.#close();
  }

  #requireIntact() {
    if (this.#end && "error" in this.#end)
      throw this.#end.error ?? new TypeError("the body was discarded");
  }

  #open() {
    const result = newFuture("RESULT_VOID_WASI_HTTP_TYPES_0_3_0_ERROR_CODE");
    const [stream, trailers] = this.#type.consumeBody(this.#message, result.readable);
    return { stream, trailers, result: result.writable };
  }

  #close() {
    this.#body.stream.drop();
    this.#body.trailers.drop();
    complete(this.#body.result, OK);
  }
}

let requests = 0;

export class IncomingRequest extends Incoming {
  /** As the host counts them: the request that loads the app is 0. */
  number = requests++;
  /** @type {(() => void) | undefined} called if the client leaves during a streamed response */
  onAbort;
  isAborted = false;
  #head;

  /** @param {any} request */
  constructor(request) {
    super(request, types.Request);
    const head = (this.#head = readHead(request));
    this.method = head[0];
    this.scheme = head[1];
    this.path = head[2];
    this.authority = head[3];
  }

  abort() {
    this.isAborted = true;
    this.onAbort?.();
  }

  /** @param {unknown} error */
  report(error) {
    if (!this.isAborted) console.error(error);
  }

  /** @returns {string[]} each name, followed by its value */
  rawHeaders() {
    const raw = this.#head.slice(FIRST_HEADER - 2);
    raw[0] = "host";
    return raw;
  }

  /** @returns {HeaderList} */
  headersWithHost() {
    /** @type {HeaderList} */
    const list = [["host", this.authority]];
    const head = this.#head;
    for (let at = FIRST_HEADER; at < head.length; at += 2) list.push([head[at], head[at + 1]]);
    return list;
  }
}

/** @param {Uint8Array[]} chunks @returns {Source} */
function sourceOf(chunks) {
  const rest = pieces(chunks);
  return { read: async () => rest.next().value ?? undefined, cancel() {} };
}

/** @param {any} future @param {unknown} value */
function complete(future, value) {
  future.write(value).then(() => future.drop());
}

/** @param {any} stream @param {Uint8Array} bytes @returns {Promise<boolean>} false if the reader left */
async function writeAll(stream, bytes) {
  for (let at = 0, count; at < bytes.length; at += count) {
    count = await stream.write(bytes.subarray(at, at + CHUNK_BYTES_MAX));
    if (count === 0) return false;
  }
  return true;
}

/**
 * Writes the trailers last. By then the host is waiting for them, which saves a call of the task.
 * @param {Uint8Array} bytes @param {any} stream @param {any} trailers
 */
async function writeWhole(bytes, stream, trailers) {
  const count = await stream.write(bytes);
  if (count < bytes.length) await writeAll(stream, bytes.subarray(count));
  stream.drop();
  await trailers.write(OK);
  trailers.drop();
}

/**
 * @param {any} type
 * @param {HeaderList} headers
 * @param {Content} body
 * @param {Exchange} exchange
 */
function create(type, headers, body, exchange) {
  const isWhole = body instanceof Uint8Array;
  const list = isWhole ? [["content-length", fromLatin1(String(body.length))]] : [];
  // The engine creates an iterator for each `of` and `[a, b] =`.
  for (let at = 0; at < headers.length; at++) {
    const { 0: name, 1: value } = headers[at];
    if (FORBIDDEN.has(name) || (isWhole && name === "content-length")) continue;
    list.push([name, fromLatin1(value)]);
  }
  const fields = types.Fields.fromList(list);
  /** @type {any} It exists if there is a body. */
  const stream = body && newStream("U8");
  const trailers = newFuture("RESULT_OPTION_OTHER_ERROR_CODE");
  const { 0: message, 1: sent } =
    type === types.Request
      ? type.new(fields, stream && stream.readable, trailers.readable, null)
      : type.new(fields, stream && stream.readable, trailers.readable);
  if (!body || (isWhole && body.length <= CHUNK_BYTES_MAX)) {
    sent.drop();
    if (body) writeWhole(body, stream.writable, trailers.writable);
    else complete(trailers.writable, OK);
  } else {
    const ends = { stream: stream.writable, trailers: trailers.writable, sent };
    pump(isWhole ? sourceOf([body]) : body, ends, exchange);
  }
  return message;
}

/**
 * Sends a body as fast as the peer takes it. If the source fails, the peer sees a broken body.
 * @param {Source} source @param {Record<string, any>} ends @param {Exchange} exchange
 */
async function pump(source, { stream, trailers, sent }, exchange) {
  exchange.retain?.();
  const [{ wake }, release] = [park(), hold()];
  let isOpen = true;
  const abort = (/** @type {unknown} */ reason = undefined) => {
    if (!isOpen) return;
    isOpen = false;
    source.cancel(reason);
    exchange.abort?.();
  };
  exchange.stop = abort;
  sent.read().then((/** @type {any} */ { tag }) => {
    sent.drop();
    if (tag === "err") abort();
  });
  /** @type {unknown} */
  let result = { tag: "err", val: { tag: "internal-error", val: "the body's source failed" } };
  try {
    for (let chunk; isOpen && (chunk = await source.read()); ) {
      if (!(await writeAll(stream, chunk))) abort();
    }
    if (isOpen) result = OK;
  } catch (error) {
    if (isOpen) exchange.report(error);
  }
  exchange.stop = undefined;
  isOpen = false;
  stream.drop();
  complete(trailers, result);
  exchange.release?.();
  release();
  wake();
}

/**
 * Call it in the request's own task.
 * @param {IncomingRequest} request @param {Reply} reply @returns {object} the handler's result
 */
export function respond(request, { status, headers, body }) {
  const isShort = !body || (body instanceof Uint8Array && body.length <= CHUNK_BYTES_MAX);
  const mayTry = isShort && hasShortCalls && status <= STATUS_MAX;
  if (mayTry && host.respond(status, headers, body ?? NO_BYTES)) {
    request.release();
    return SENT;
  }
  let response;
  try {
    if (status > STATUS_MAX)
      throw new RangeError(`a status must be at most ${STATUS_MAX}, got ${status}`);
    response = create(types.Response, headers, body, request);
  } catch (error) {
    if (!(body instanceof Uint8Array)) body?.cancel(error);
    throw error;
  }
  if (status !== 200) response.setStatusCode(status);
  request.release();
  return { tag: "ok", val: response };
}

/**
 * Sends one request, and follows no redirect.
 * @param {{method: string, url: URL, path?: string, headers: HeaderList, body: Content, signal: AbortSignal}} parts
 */
export async function send({ method, url, path, headers, body, signal }) {
  signal.throwIfAborted();
  if (!/^https?:$/.test(url.protocol))
    throw new TypeError(`a URL must begin with http: or https:, got ${url.protocol}`);
  /** @type {unknown} */
  let failure;
  /** @type {Exchange} */
  const upload = { report: (error) => (failure = error) };
  const request = create(types.Request, headers, body, upload);
  request.setMethod({ tag: "other", val: method });
  request.setScheme({ tag: url.protocol.slice(0, -1).toUpperCase() });
  request.setAuthority(url.host);
  request.setPathWithQuery(path ?? url.pathname + url.search);
  const [{ woken, wake }, release] = [park(), hold()];
  const sending = client.send(request);
  woken.then(() => sending.cancel?.());
  signal.addEventListener("abort", wake);
  try {
    const response = await sending;
    upload.report = (error) => signal.aborted || console.error(error);
    if (failure) upload.report(failure);
    const headers = readHeaders(response);
    return {
      status: Number(response.getStatusCode()),
      message: Object.assign(new Incoming(response, types.Response), { headers }),
    };
  } catch (/** @type {any} */ error) {
    const reason = error.payload?.tag ?? error;
    const code = CODES[reason] ?? reason;
    if (signal.aborted) failure = signal.reason;
    failure ??= Object.assign(new Error(`the request to ${url.host} failed: ${reason}`), { code });
    upload.stop?.(failure);
    throw failure;
  } finally {
    signal.removeEventListener("abort", wake);
    wake();
    release();
  }
}
