// HTTP/1.1 on a socket, for what the host does not carry.

import { HTTPParser } from "http-parser-js";

import { TOKEN } from "../web/headers.js";
import { addField, FIELDS, FIRST_LINE } from "./messages.js";

/** @import { Content } from "../host/http.js" */

/**
 * @typedef {object} Receiver
 * @property {() => any} create returns an `IncomingMessage`
 * @property {(message: any, keepsAlive: boolean) => number} head returns one of the constants below
 * @property {(message: any) => void} complete
 * @property {(message: any, rest: Buffer) => void} upgrade
 * @property {(error: any) => void} fail
 */

export const [WITH_BODY, WITHOUT_BODY, UPGRADED] = [0, 1, 2];
export const HEAD_BYTES_MAX = 16 * 1024;

HTTPParser.encoding = "latin1";
HTTPParser.methods.push("QUERY");

/** @param {string} code @param {string} reason */
const parseError = (code, reason) =>
  Object.assign(new Error(`Parse Error: ${reason}`), { code: `HPE_${code}`, reason });

/** The library accepts messages whose end two parties could see in different places. */
class StrictParser extends HTTPParser {
  /** @param {string} line @param {string[]} fields */
  parseHeader(line, fields) {
    const colon = line.indexOf(":");
    const [name, value] = [line.slice(0, colon), line.slice(colon + 1).replace(/^[ \t]+/, "")];
    if (colon < 0 || !TOKEN.test(name) || /[^\t\x20-\x7e\x80-\xff]/.test(value))
      throw parseError("INVALID_HEADER_TOKEN", "Invalid header token");
    if (fields.length === 0) [this.bytes, this.framing] = [this.info.url?.length ?? 0, undefined];
    if ((this.bytes += line.length) > this.bytesMax)
      throw parseError("HEADER_OVERFLOW", "Header overflow");
    let end = value.length;
    while (end > 0 && " \t".includes(value[end - 1])) end--;
    fields.push(name, value.slice(0, end));
    if (/^(content-length|transfer-encoding)$/i.test(name)) this.checkFraming(name, fields.at(-1));
  }

  /** @param {string} name @param {string} value */
  checkFraming(name, value = "") {
    const isLength = /^c/i.test(name);
    if (isLength && this.framing === "length")
      throw parseError("UNEXPECTED_CONTENT_LENGTH", "Duplicate Content-Length");
    if (isLength && (this.framing || !/^\d{1,15}$/.test(value)))
      throw parseError("INVALID_CONTENT_LENGTH", "Invalid Content-Length");
    if (!isLength && (this.framing || !/^(chunked|identity)$/i.test(value)))
      throw parseError("INVALID_TRANSFER_ENCODING", "Invalid Transfer-Encoding");
    if (this.type === HTTPParser.REQUEST && !isLength && !/^c/i.test(value))
      throw parseError("INVALID_TRANSFER_ENCODING", "Invalid Transfer-Encoding");
    this.framing = isLength ? "length" : "encoding";
  }

  BODY_CHUNKHEAD() {
    const line = this.consumeLine();
    if ((line ?? this.line).length > HEAD_BYTES_MAX)
      throw parseError("CHUNK_EXTENSIONS_OVERFLOW", "Chunk extensions overflow");
    if (line === undefined) return;
    if (!/^[\da-f]{1,13}(;[^\r]*)?$/i.test(line))
      throw parseError("INVALID_CHUNK_SIZE", "Invalid character in chunk size");
    this.body_bytes = parseInt(line, 16);
    this.state = this.body_bytes ? "BODY_CHUNK" : "BODY_CHUNKTRAILERS";
  }
}

/** @param {Record<string, any>} fields @param {string[]} raw @param {boolean} [joinsAll] */
export function addFields(fields, raw, joinsAll) {
  for (let at = 0; at < raw.length; at += 2)
    addField(fields, raw[at].toLowerCase(), raw[at + 1], joinsAll);
}

/** Turns a socket's data into messages. It is the socket's `parser` until it is detached. */
export class Reader {
  /** @type {any} the message whose body is arriving */
  incoming;
  /** @type {any} */
  #upgraded;
  /** @type {any} */
  #parser;
  /** @type {any} */
  #socket;
  /** @type {Receiver} */
  #receiver;

  /**
   * @param {any} socket @param {"REQUEST" | "RESPONSE"} type
   * @param {Record<string, any>} options @param {Receiver} receiver
   */
  constructor(socket, type, { maxHeaderSize, joinDuplicateHeaders }, receiver) {
    /** @type {any} */
    const parser = (this.#parser = Reflect.construct(StrictParser, [type]));
    this.#socket = socket;
    this.#receiver = receiver;
    socket.parser = this;
    parser.bytesMax = maxHeaderSize || HEAD_BYTES_MAX;
    parser[HTTPParser.kOnHeadersComplete] = (/** @type {any} */ head) =>
      socket.parser === this ? this.#begin(head, joinDuplicateHeaders) : UPGRADED;
    parser[HTTPParser.kOnBody] = (/** @type {Buffer} */ chunk) =>
      this.incoming.destroyed || this.incoming.push(chunk) || socket.pause();
    parser[HTTPParser.kOnHeaders] = (/** @type {string[]} */ raw) =>
      addFields(this.incoming.trailers, (this.incoming.rawTrailers = raw), joinDuplicateHeaders);
    parser[HTTPParser.kOnMessageComplete] = () => this.#end();
    socket.on("data", this.#feed);
  }

  isIdle() {
    return this.#parser.state.endsWith("_LINE") && !this.#parser.line;
  }

  /** Call it when the peer has ended. @returns {Error | undefined} if a message is incomplete */
  finish() {
    return this.#parser.finish() && parseError("INVALID_EOF_STATE", "Invalid EOF state");
  }

  detach() {
    this.#socket.removeListener("data", this.#feed);
    if (this.#socket.parser === this) this.#socket.parser = null;
  }

  /** @param {any} head @param {boolean} joinsAll */
  #begin({ versionMajor, versionMinor, headers, method, upgrade, ...rest }, joinsAll) {
    const { url = "", statusCode = null, statusMessage = null } = rest;
    const message = Object.assign(this.#receiver.create(), {
      ...{ url, statusCode, statusMessage, upgrade, rawHeaders: headers },
      ...{ httpVersionMajor: versionMajor, httpVersionMinor: versionMinor },
      httpVersion: `${versionMajor}.${versionMinor}`,
      method: HTTPParser.methods[method] ?? null,
    });
    addFields(message.headers, headers, joinsAll);
    this.incoming = message;
    // The library does not expect the chunks of a request that asks for an upgrade.
    if (message.method && message.headers["transfer-encoding"]) this.#parser.isChunked = true;
    const choice = this.#receiver.head(message, rest.shouldKeepAlive);
    if (choice === UPGRADED) this.#upgraded = message;
    return choice;
  }

  #end() {
    const message = this.incoming;
    if (!message) return;
    [this.incoming, message.complete] = [undefined, true];
    message.push(null);
    if (this.#upgraded) return;
    this.#socket.resume();
    this.#receiver.complete(message);
  }

  #feed = (/** @type {Buffer} */ chunk) => {
    for (let rest = chunk; rest.length > 0 && this.#socket.parser === this;) {
      const count = this.#parser.execute(rest);
      if (typeof count !== "number" || this.#parser.line.length > this.#parser.bytesMax) {
        this.detach();
        return this.#receiver.fail(Object.assign(describe(count), { rawPacket: chunk }));
      }
      rest = rest.subarray(count);
      if (!this.#upgraded) continue;
      this.detach();
      // The stream neither flows nor is paused, so the new owner's listener starts it.
      this.#socket.readableFlowing = null;
      this.#receiver.upgrade(this.#upgraded, rest);
    }
  };
}

/** @param {any} failure the library's error, or the count of bytes with too long a line */
function describe(failure) {
  if (failure.reason) return failure;
  if (!failure.message || failure.message.startsWith("max"))
    return parseError("HEADER_OVERFLOW", "Header overflow");
  return parseError(failure.code?.slice(4) ?? "INVALID_METHOD", failure.message);
}

/** The text of a message's head. It also decides how the body ends. @param {any} message */
export function headOf(message) {
  const fields = message[FIELDS];
  const lines = [message[FIRST_LINE]()];
  for (const [key, field] of fields) {
    const values = field ? [field[1]].flat() : [];
    for (const value of key === "cookie" && values.length > 1 ? [values.join("; ")] : values)
      lines.push(`${field[0]}: ${value}`);
  }
  const valueOf = (/** @type {string} */ name) => `${fields.get(name)?.[1] ?? ""}`;
  const { useChunkedEncodingByDefault: canChunk, _hasBody: hasBody } = message;
  const isChunked = /\bchunked\b/i.test(valueOf("transfer-encoding"));
  message.chunkedEncoding = isChunked && hasBody;
  if (isChunked && [204, 304].includes(message.statusCode)) message.shouldKeepAlive = false;
  if (message.sendDate && !fields.has("date")) lines.push(`Date: ${new Date().toUTCString()}`);
  if (valueOf("connection")) message.shouldKeepAlive = !/\bclose\b/i.test(valueOf("connection"));
  else if (!fields.has("connection")) {
    message.shouldKeepAlive &&= Boolean(canChunk || message.agent || valueOf("content-length"));
    lines.push(`Connection: ${message.shouldKeepAlive ? "keep-alive" : "close"}`);
    if (message.shouldKeepAlive && message._keepAliveTimeout && !fields.has("keep-alive"))
      lines.push(`Keep-Alive: timeout=${Math.floor(message._keepAliveTimeout / 1000)}`);
  }
  message._last = !message.shouldKeepAlive;
  if (hasBody && !valueOf("content-length") && !valueOf("transfer-encoding")) {
    const hasLength = message._contentLength !== null && !fields.has("content-length");
    if (canChunk && hasLength && !fields.has("trailer"))
      lines.push(`Content-Length: ${message._contentLength}`);
    else if (canChunk && !fields.has("transfer-encoding")) {
      lines.push("Transfer-Encoding: chunked");
      message.chunkedEncoding = true;
    } else message._last = true;
  }
  return `${lines.join("\r\n")}\r\n\r\n`;
}

/** @param {any} message @param {Content} content @returns {Promise<boolean>} whether all was sent */
export async function transmit(message, content) {
  const { socket } = message;
  let head = message._header;
  /** @param {Uint8Array | null | undefined} bytes @param {boolean} isLast */
  function write(bytes, isLast) {
    const body = (message._hasBody && bytes) || new Uint8Array();
    const isChunk = message.chunkedEncoding && body.length > 0;
    const end = message.chunkedEncoding && isLast ? `0\r\n${message._trailer}\r\n` : "";
    const before = Buffer.from(head + (isChunk ? `${body.length.toString(16)}\r\n` : ""), "latin1");
    const data = Buffer.concat([
      before,
      body,
      Buffer.from((isChunk ? "\r\n" : "") + end, "latin1"),
    ]);
    head = "";
    if (data.length === 0 || socket.destroyed || socket.writableEnded) return data.length === 0;
    return new Promise((done) =>
      socket.write(data, "buffer", (/** @type {any} */ it) => done(!it)),
    );
  }
  if (!content || content instanceof Uint8Array) return write(content, true);
  const first = message.writableLength > 0 ? await content.read() : undefined;
  for (let chunk = first; await write(chunk, false);) {
    chunk = await content.read().catch(() => undefined);
    if (!chunk) return message.finished && write(chunk, true);
  }
  return false;
}
