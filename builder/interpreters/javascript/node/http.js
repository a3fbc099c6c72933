// `node:http` and `node:https`.

import { METHODS, STATUS_CODES } from "unenv/node/internal/http/constants";

import { Agent, SecureAgent } from "./agent.js";
import { ClientRequest, normalize } from "./client.js";
import { HEAD_BYTES_MAX } from "./http1.js";
import { callable } from "./legacy.js";
import { IncomingMessage, OutgoingMessage, validateValue, validName } from "./messages.js";
import { SecureServer, Server, ServerResponse } from "./server.js";

/** What `node:https` lacks. */
const ONLY_HTTP = {
  METHODS: [...new Set([...METHODS, "QUERY"])].sort(),
  STATUS_CODES,
  maxHeaderSize: HEAD_BYTES_MAX,
  ClientRequest: callable(ClientRequest, "ClientRequest"),
  IncomingMessage: callable(IncomingMessage, "IncomingMessage"),
  OutgoingMessage: callable(OutgoingMessage, "OutgoingMessage"),
  ServerResponse: callable(ServerResponse, "ServerResponse"),
  validateHeaderName: (/** @type {string} */ name, label = "Header name") =>
    void validName(name, label),
  validateHeaderValue: (/** @type {string} */ name, /** @type {unknown} */ value) =>
    validateValue(name, value),
};
const PROTOCOLS = {
  "http:": { Agent: callable(Agent, "Agent"), Server: callable(Server, "Server") },
  "https:": { Agent: callable(SecureAgent, "Agent"), Server: callable(SecureServer, "Server") },
};

/** @param {keyof typeof PROTOCOLS} protocol */
export function httpModule(protocol) {
  const classes = PROTOCOLS[protocol];
  /** @param {any[]} args a URL, options and a listener, each optional */
  function request(...args) {
    const [options, listener] = normalize(args);
    const defaults = { _defaultAgent: exported.globalAgent, _defaultProtocol: protocol };
    return new ClientRequest({ ...defaults, ...options }, listener);
  }
  const exported = {
    ...(protocol === "http:" && ONLY_HTTP),
    ...{ ...classes, request },
    globalAgent: new classes.Agent({ keepAlive: true, timeout: 5000 }),
    createServer: (/** @type {any[]} */ ...args) => new classes.Server(...args),
    get: (/** @type {unknown[]} */ ...args) => request(...args).end(),
  };
  return exported;
}
