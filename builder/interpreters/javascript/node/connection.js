// Serves a socket for a server of `node:http`.

import { STATUS_CODES } from "unenv/node/internal/http/constants";

import { coded } from "./errors.js";
import { Reader, UPGRADED, WITH_BODY } from "./http1.js";
import { ABORT, IncomingMessage } from "./messages.js";
import { emit, eventOf, OPTIONS, ServerResponse, serving } from "./server.js";

/** A client that sends more requests than this without reading has to wait. */
const PIPELINED_MAX = 64;
/** A client may use the connection until the announced time, so the server waits longer. */
const KEEP_ALIVE_MARGIN_MILLISECONDS = 1000;
/** @type {Record<string, number>} */
const STATUSES = {
  ERR_HTTP_REQUEST_TIMEOUT: 408,
  HPE_CHUNK_EXTENSIONS_OVERFLOW: 413,
  HPE_HEADER_OVERFLOW: 431,
};

/** @param {any} server @param {any} socket */
export const serve = (server, socket) => void new Connection(server, socket);

class Connection {
  /** @type {any[]} The first has the socket. */
  #responses = [];
  #count = 0;
  /** @type {NodeJS.Timeout | undefined} */
  #timer;
  /** @type {any} */
  #server;
  /** @type {any} */
  #socket;
  #reader;
  /** @type {Record<string, (error?: any) => void>} */
  #listeners = {
    end: () => this.#end(),
    error: (error) => this.fail(error),
    timeout: () => this.#timeOut(),
    close: () => {
      clearTimeout(this.#timer);
      for (const response of this.#responses.splice(0)) {
        response.req[ABORT]();
        response.destroy();
      }
    },
  };

  /** @param {any} server @param {any} socket */
  constructor(server, socket) {
    [this.#server, this.#socket, socket.server] = [server, socket, server];
    this.#reader = new Reader(socket, "REQUEST", server[OPTIONS], this);
    for (const name in this.#listeners) socket.on(name, this.#listeners[name]);
    if (server.timeout) socket.setTimeout?.(server.timeout);
    this.#expect(server.headersTimeout);
  }

  create() {
    return new (this.#server[OPTIONS].IncomingMessage ?? IncomingMessage)(this.#socket);
  }

  /** @param {any} request @param {boolean} keepsAlive */
  head(request, keepsAlive) {
    const [server, socket] = [this.#server, this.#socket];
    if (this.#count++ > 0) socket.setTimeout?.(server.timeout || 0);
    const { shouldUpgradeCallback = () => server.listenerCount("upgrade") > 0 } = server[OPTIONS];
    request.upgrade &&= request.method === "CONNECT" || shouldUpgradeCallback.call(server, request);
    this.#expect(request.upgrade ? 0 : server.requestTimeout);
    if (request.upgrade) return UPGRADED;
    const response = new (server[OPTIONS].ServerResponse ?? ServerResponse)(request);
    response.shouldKeepAlive = keepsAlive && this.#count !== server.maxRequestsPerSocket;
    response._keepAliveTimeout = server.keepAliveTimeout;
    if (this.#responses.push(response) === 1) response.assignSocket(socket);
    else if (this.#responses.length > PIPELINED_MAX) socket.pause();
    response.on("finish", () => this.#next(response));
    try {
      this.#dispatch(request, response);
    } catch (error) {
      reportError(error);
    }
    return WITH_BODY;
  }

  complete() {
    this.#expect(0);
    if (this.#responses.length > PIPELINED_MAX) this.#socket.pause();
  }

  /** @param {any} request @param {Buffer} rest */
  upgrade(request, rest) {
    for (const name in this.#listeners) this.#socket.removeListener(name, this.#listeners[name]);
    const event = request.method === "CONNECT" ? "connect" : "upgrade";
    if (!this.#server.emit(event, request, this.#socket, rest)) this.#socket.destroy();
  }

  /** @param {any} error */
  fail(error) {
    const socket = this.#socket;
    socket.removeListener("error", this.#listeners.error).on("error", () => {});
    if (error.code === "ERR_HTTP_REQUEST_TIMEOUT") this.#reader.detach();
    if (this.#server.emit("clientError", error, socket)) return;
    const status = STATUSES[error.code] ?? 400;
    if (!socket.writable || socket._httpMessage?.headersSent) return void socket.destroy(error);
    const head = `HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\nConnection: close\r\n\r\n`;
    socket.end(head, () => socket.destroy());
  }

  /** @param {any} request @param {any} response */
  #dispatch(request, response) {
    const server = this.#server;
    const lacksHost = request.httpVersion === "1.1" && request.headers.host === undefined;
    if (lacksHost && server[OPTIONS].requireHostHeader !== false)
      return void response.writeHead(400, { Connection: "close" }).end();
    const event = eventOf(server, request, response);
    if (!event) return;
    if (server !== serving) return void server.emit(event, request, response);
    emit(server, event, [request, response], (error) => {
      console.error(error);
      if (!response.headersSent) response.writeHead(500).end();
      else if (!response.finished) response.destroy();
    });
  }

  /** @param {any} response which has been sent */
  #next(response) {
    const [socket, { req: request }] = [this.#socket, response];
    const { keepAliveTimeout, headersTimeout } = this.#server;
    this.#responses.shift();
    if (!request.readableDidRead && !request.readableFlowing) request.resume();
    response.detachSocket(socket);
    response.destroy();
    if (response._last) return void (socket.destroySoon ?? socket.end).call(socket);
    if (this.#responses.length === PIPELINED_MAX) socket.resume();
    if (this.#responses.length > 0) return void this.#responses[0].assignSocket(socket);
    if (keepAliveTimeout) socket.setTimeout?.(keepAliveTimeout + KEEP_ALIVE_MARGIN_MILLISECONDS);
    if (request.complete && headersTimeout) this.#expect(headersTimeout + keepAliveTimeout);
  }

  #end() {
    const error = this.#reader.finish();
    const last = this.#responses.at(-1);
    if (error) this.fail(error);
    else if (last && this.#server.httpAllowHalfOpen) last.on("finish", () => this.#socket.end());
    // A response that has ended is still on its way to the socket.
    else if (last?.finished) last.on("finish", () => this.#socket.end());
    else this.#socket.end();
  }

  #timeOut() {
    const [socket, request] = [this.#socket, this.#reader.incoming];
    const listeners = [request, socket._httpMessage, this.#server];
    if (!listeners.map((it) => it?.emit("timeout", socket)).includes(true)) socket.destroy();
  }

  /** @param {number} delay within which the head or the body must arrive, or 0 */
  #expect(delay) {
    clearTimeout(this.#timer);
    const fail = () => this.fail(coded("ERR_HTTP_REQUEST_TIMEOUT", "Request timeout"));
    this.#timer = delay > 0 ? setTimeout(fail, delay).unref() : undefined;
  }
}
