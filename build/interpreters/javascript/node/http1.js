// One HTTP/1.1 request over a socket of its own, for what the node's client cannot do: upgrades,
// another `Host`, and an app's own TLS settings or connections.

import { HTTPParser } from "http-parser-js";

import net from "./net.js";
import tls from "./tls.js";

/** @import { Content, HeaderList, Source } from "../host/http.js" */

/**
 * @typedef {{status: number, message: Source & {headers: HeaderList}, socket: any, rest?: Buffer}} Received
 *   `rest` is set if the protocol has changed, and has the bytes after the response's head.
 */

/** @param {string} message */
const reset = (message) => Object.assign(new Error(message), { code: "ECONNRESET" });

/** @param {Record<string, any>} options @param {URL} url @param {string} named the header `Host` @returns {Promise<any>} */
export function connect(options, url, named) {
  const isSecure = url.protocol === "https:";
  const unbracket = (/** @type {string} */ name) => name.replace(/^\[|\]$/g, "");
  const servername = unbracket(URL.parse(`http://${named}`)?.hostname ?? url.hostname);
  const given = Object.entries({ ...options, ...options.agent?.options });
  const settings = {
    ...(isSecure && !net.isIP(servername) && { servername }),
    ...Object.fromEntries(given.filter(([, value]) => value !== undefined)),
    host: unbracket(url.hostname),
    port: Number(url.port || (isSecure ? 443 : 80)),
    path: options.socketPath,
    timeout: undefined,
    signal: undefined,
  };
  return new Promise((resolve, reject) => {
    /** @param {unknown} error @param {unknown} socket */
    const done = (error, socket) => (error ? reject(error) : resolve(socket));
    const socket = options.createConnection
      ? options.createConnection(settings, done)
      : (isSecure ? tls : net).connect(settings);
    if (socket) resolve(socket);
  });
}

/** @param {any} socket @param {{method: string, path: string, headers: HeaderList, body: Content}} request */
export function exchange(socket, request) {
  const response = receive(socket, request.method);
  send(socket, request).catch((error) => socket.destroy(error));
  return response;
}

/** @param {any} socket @param {Parameters<typeof exchange>[1]} request */
async function send(socket, { method, path, headers, body }) {
  const has = (/** @type {string} */ name) => headers.some((header) => header[0] === name);
  const isChunked = has("transfer-encoding") || !(!body || body instanceof Uint8Array || has("content-length"));
  const lines = [`${method} ${path} HTTP/1.1`, ...headers.map((header) => header.join(": "))];
  if (!has("connection")) lines.push("connection: close");
  if (isChunked && !has("transfer-encoding")) lines.push("transfer-encoding: chunked");
  if (!isChunked && body instanceof Uint8Array && !has("content-length"))
    lines.push(`content-length: ${body.length}`);
  socket.write(`${lines.join("\r\n")}\r\n\r\n`, "latin1");
  /** @param {Uint8Array} chunk */
  const write = (chunk) => {
    const size = Buffer.from(`${chunk.length.toString(16)}\r\n`);
    const bytes = isChunked ? Buffer.concat([size, chunk, Buffer.from("\r\n")]) : chunk;
    return new Promise((done) => socket.write(bytes, done));
  };
  if (body instanceof Uint8Array) await (body.length > 0 && write(body));
  else for (let chunk; !socket.destroyed && (chunk = await body?.read()); ) await (chunk.length > 0 && write(chunk));
  if (isChunked && !socket.destroyed) await write(new Uint8Array());
}

/** @param {any} socket @param {string} method @returns {Promise<Received>} */
function receive(socket, method) {
  const { promise, resolve, reject } = Promise.withResolvers();
  const parser = new HTTPParser(HTTPParser.RESPONSE);
  /** @type {Uint8Array[]} */
  const chunks = [];
  /** @type {{error?: unknown} | undefined} */
  let end;
  /** @type {Received | undefined} */
  let received;
  let wake = () => {};
  /** @param {unknown} [error] */
  const finish = (error) => {
    end ??= { error };
    if (!received) reject(error);
    socket.destroy();
    wake();
  };
  async function read() {
    while (chunks.length === 0 && !end) {
      socket.resume();
      await new Promise((done) => (wake = () => done(undefined)));
    }
    if (chunks.length === 0 && end?.error) throw end.error;
    return chunks.shift();
  }
  parser[HTTPParser.kOnHeadersComplete] = (/** @type {any} */ { statusCode: status, headers: flat }) => {
    if (status < 200 && status !== 101) return 1;
    /** @type {HeaderList} */
    const headers = [];
    for (let at = 0; at < flat.length; at += 2) headers.push([flat[at].toLowerCase(), flat[at + 1]]);
    received = { status, socket, message: { headers, read, cancel: () => finish() } };
    if (status === 101) return 2;
    resolve(received);
    return Number(method === "HEAD" || status === 204 || status === 304);
  };
  parser[HTTPParser.kOnBody] = (/** @type {Buffer} */ chunk) => {
    if (!end) chunks.push(chunk);
    socket.pause();
    wake();
  };
  parser[HTTPParser.kOnMessageComplete] = () => received && received.status !== 101 && finish();
  /** @type {Record<string, (value?: any) => void>} */
  const listeners = {
    data(chunk) {
      const count = parser.execute(chunk);
      if (count instanceof Error) return finish(count);
      if (received?.status !== 101) return;
      for (const name in listeners) socket.off(name, listeners[name]);
      // The stream neither flows nor is paused, so the new owner's listener starts it.
      socket.readableFlowing = null;
      resolve({ ...received, rest: chunk.subarray(count) });
    },
    end: () => finish(received ? parser.finish() : reset("socket hang up")),
    close: () => finish(reset(received ? "aborted" : "socket hang up")),
    error: finish,
  };
  for (const name in listeners) socket.on(name, listeners[name]);
  return promise;
}
