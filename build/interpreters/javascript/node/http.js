// `node:http` and `node:https`, with their client. The host does TLS and pools connections.

import { Agent } from "unenv/node/internal/http/agent";
import * as constants from "unenv/node/internal/http/constants";

import { send } from "../host/http.js";
import { refuse } from "../host/unsupported.js";
import { headerName, headerValue, TOKEN } from "../web/headers.js";
import { headerList, IncomingMessage, OutgoingMessage, START } from "./messages.js";
import { Server, ServerResponse } from "./server.js";

/** The host makes the connection, so it cannot follow these options of a request or its agent. */
const CONNECTION_OPTIONS =
  "ca cert checkServerIdentity createConnection localAddress lookup pfx socketPath".split(" ");

/** @param {Record<string, any>} options */
function checkConnection(options) {
  const hint = "the node makes the connection";
  for (const name of CONNECTION_OPTIONS) {
    const value = options[name] ?? options.agent?.options?.[name];
    // Some clients pass Node's default, which is the check that the node makes.
    if (value && value !== require("./tls.js").default.checkServerIdentity)
      refuse(`the request option ${name}`, hint);
  }
  // Agents for proxies have this method.
  if (options.agent?.connect) refuse("an agent that connects by itself", hint);
}

class ClientRequest extends OutgoingMessage {
  #controller = new AbortController();
  /** @type {NodeJS.Timeout | undefined} */
  #timer;
  /** @type {IncomingMessage | undefined} */
  res;

  /** @param {Record<string, any>} options */
  constructor(options) {
    super();
    checkConnection(options);
    const { protocol, hostname, host, port, path, method, headers, auth, timeout, signal } =
      options;
    this.method = (method || "GET").toUpperCase();
    if (!TOKEN.test(this.method)) throw new TypeError(`"${method}" is not a valid method`);
    this.path = path || "/";
    if (!/^\/[!-\xff]*$/.test(this.path))
      throw new TypeError(`a request's path must begin with "/" and be escaped, got ${path}`);
    const name = (hostname || host || "localhost").replace(/^[^[].*:.*:.*|^::.*/, "[$&]");
    const url = new URL(`${protocol}//${name}${port ? `:${port}` : ""}`);
    if (url.href !== `${url.origin}/`) throw new TypeError(`"${name}" is not a valid host`);
    if (auth) this.setHeader("authorization", `Basic ${Buffer.from(auth).toString("base64")}`);
    for (const name in headers) this.setHeader(name, headers[name]);
    if (!this.hasHeader("host")) this.setHeader("Host", url.host);
    this.#checkHost(url);
    Object.assign(this, { host: hostname || host || "localhost", protocol });
    this[START] = (body) => {
      this.#checkHost(url);
      if (body instanceof Uint8Array && body.length === 0 && this.method === "GET") body = null;
      send({
        method: this.method,
        url,
        // A URL would resolve `..`, and so name another resource.
        path: this.path.replace(/["#<>`\x7f-\xff]/g, encodeURIComponent),
        headers: headerList(this),
        body,
        signal: this.#controller.signal,
      })
        .then(
          (reply) => this.#receive(reply),
          (error) => this.destroy(error),
        )
        .catch(reportError);
    };
    this.setTimeout(timeout);
    if (signal?.aborted) this.destroy(signal.reason);
    signal?.addEventListener("abort", () => this.destroy(signal.reason));
    queueMicrotask(() => this.emit("socket", this.socket));
  }

  /** The host takes this header from the address that it connects to. @param {URL} url */
  #checkHost(url) {
    const named = this.getHeader("host") ?? url.host;
    if (URL.parse(`${url.protocol}//${named}`)?.host !== url.host)
      refuse(`the header Host: ${named} in a request to ${url.host}`, "remove the header");
  }

  /** @param {Awaited<ReturnType<typeof send>>} reply */
  #receive({ status, message }) {
    clearTimeout(this.#timer);
    const response = (this.res = new IncomingMessage(this.socket, message, message.headers));
    Object.assign(response, {
      statusCode: status,
      statusMessage: constants.STATUS_CODES[status],
      req: this,
    });
    response.on("close", () => this.destroy());
    if (!this.emit("response", response)) response.resume();
  }

  /** @param {number} [delay] until the response's headers @param {() => void} [listener] */
  setTimeout(delay, listener) {
    clearTimeout(this.#timer);
    if (listener) this.once("timeout", listener);
    if (delay) this.#timer = setTimeout(() => this.emit("timeout"), delay).unref();
    return this;
  }

  abort() {
    this.destroy();
  }
  setNoDelay() {}

  /** @param {any} [error] */
  destroy(error) {
    if (this.destroyed) return this;
    clearTimeout(this.#timer);
    this.#controller.abort(error);
    if (this.res) this.res.destroy(error);
    else
      queueMicrotask(() =>
        this.emit(
          "error",
          error ?? Object.assign(new Error("socket hang up"), { code: "ECONNRESET" }),
        ),
      );
    return super.destroy(error);
  }
}

/** @param {string} protocol */
export function httpModule(protocol) {
  /** @param {any[]} args a URL, options and a listener, each optional */
  function request(...args) {
    const listener = typeof args.at(-1) === "function" && args.pop();
    if (typeof args[0] === "string" || args[0] instanceof URL) {
      args[0] = require("std:url/http-options").urlToHttpOptions(new URL(args[0]));
    }
    const created = new ClientRequest(Object.assign({ protocol }, ...args));
    return listener ? created.once("response", listener) : created;
  }
  return {
    ...constants,
    ...{ Agent, ClientRequest, IncomingMessage, OutgoingMessage, Server, ServerResponse, request },
    globalAgent: new Agent(),
    createServer: (/** @type {unknown[]} */ ...args) => new Server(...args),
    get: (/** @type {unknown[]} */ ...args) => request(...args).end(),
    validateHeaderName: headerName,
    validateHeaderValue: (/** @type {unknown[]} */ ...header) => headerValue(header[1]),
  };
}
