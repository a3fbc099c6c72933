// The server of `node:http`. `listen` opens no port: it makes the server the task's handler.

import { EventEmitter } from "node:events";

import {
  headerList,
  IncomingMessage,
  OutgoingMessage,
  requireUnsent,
  Socket,
  START,
} from "./messages.js";

/** @import { IncomingRequest, Reply } from "../host/http.js" */

/** @type {(server: Server) => void} */
let announce;
/** @type {Promise<Server>} the first server that listens */
export const listening = new Promise((resolve) => (announce = resolve));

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
}

export class Server extends EventEmitter {
  listening = false;
  #port = 0;

  /** @param {any[]} args options, a listener or both */
  constructor(...args) {
    super();
    if (typeof args.at(-1) === "function") this.on("request", args.at(-1));
  }

  /** @param {any[]} args */
  listen(...args) {
    if (typeof args.at(-1) === "function") this.once("listening", args.pop());
    this.#port = Number(args[0]?.port ?? args[0]) || 80;
    this.listening = true;
    queueMicrotask(() => this.emit("listening"));
    announce(this);
    return this;
  }

  /** @param {() => void} [done] */
  close(done) {
    this.listening = false;
    if (done) this.once("close", done);
    queueMicrotask(() => this.emit("close"));
    return this;
  }

  address() {
    return this.listening ? { address: "0.0.0.0", family: "IPv4", port: this.#port } : null;
  }
  setTimeout() {
    return this;
  }
  ref() {
    return this;
  }
  unref() {
    return this;
  }
}

/** @param {Server} server @param {IncomingRequest} incoming @returns {Promise<Reply>} */
export function dispatch(server, incoming) {
  const { method, path: url } = incoming;
  const socket = new Socket();
  const request = Object.assign(new IncomingMessage(socket, incoming, incoming.headersWithHost()), {
    method,
    url,
  });
  const remoteAddress = request.headers["x-forwarded-for"]?.split(",").at(-1).trim();
  Object.assign(socket, { remoteAddress, encrypted: incoming.scheme === "https" });
  // The host removes this header, and body parsers skip a request without it or a length.
  if (request.headers["content-type"] && !request.headers["content-length"] && method !== "GET") {
    request.headers["transfer-encoding"] = "chunked";
  }
  incoming.retain();
  const response = new ServerResponse(request);
  return new Promise((resolve, reject) => {
    response[START] = (content) => {
      const status = response.statusCode;
      const isEmpty =
        content instanceof Uint8Array && (method === "HEAD" || status === 204 || status === 304);
      resolve({ status, headers: headerList(response), body: isEmpty ? null : content });
    };
    response.on("finish", () => response.destroy());
    response.on("close", () => {
      if (!response.writableFinished)
        reject(response.errored ?? new Error("the connection closed before the response"));
      const hasReader = request.listenerCount("data") + request.listenerCount("readable") > 0;
      if (!response.writableFinished || !(hasReader || request.readableFlowing)) request.destroy();
    });
    for (const listener of server.rawListeners("request")) {
      listener
        .call(server, request, response)
        ?.catch?.((/** @type {unknown} */ error) =>
          response.finished ? reportError(error) : response.destroy(error),
        );
    }
  });
}
