// `node:dns`. The host resolves names to addresses, and offers no other record.

import { isIP } from "std:net/ip";
import * as library from "unenv/node/internal/dns/constants";

import { resolve } from "../host/sockets.js";

const { ADDRCONFIG, ALL, V4MAPPED, ...codes } = library;
const UNSUPPORTED =
  `getServers lookupService resolveAny resolveCaa resolveCname resolveMx resolveNaptr
  resolveNs resolvePtr resolveSoa resolveSrv resolveTlsa resolveTxt reverse setServers`.split(
    /\s+/,
  );
/** @type {Record<string, number>} */
const FAMILIES = { 0: 0, 4: 4, 6: 6, IPv4: 4, IPv6: 6 };
/** @type {Record<string, number>} */
const ORDERS = { verbatim: 0, ipv4first: 1, ipv6first: -1 };
let defaultOrder = "verbatim";

/** @param {string} name */
const unsupported = (name) =>
  Object.assign(new Error(`dns.${name} is not supported on Skep, which resolves only addresses`), {
    code: "ENOTIMP",
  });

/** @param {string} name @param {unknown} value @param {object} allowed */
function check(name, value, allowed) {
  if (Object.hasOwn(allowed, String(value))) return;
  const message = `${name} must be one of ${Object.keys(allowed).join(", ")}, got ${value}`;
  throw Object.assign(new TypeError(message), { code: "ERR_INVALID_ARG_VALUE" });
}

/**
 * @param {string} hostname
 * @param {any} [options] a family, or an object
 * @returns {Promise<any>} an address with its family, or all of them
 */
export function lookup(hostname, options) {
  const given = typeof options === "number" ? { family: options } : (options ?? {});
  const { family = 0, all, order = given.verbatim === false ? "ipv4first" : defaultOrder } = given;
  if (typeof hostname !== "string") {
    const error = new TypeError(`a host name must be a string, got ${hostname}`);
    throw Object.assign(error, { code: "ERR_INVALID_ARG_TYPE" });
  }
  check("family", family ?? 0, FAMILIES);
  check("order", order, ORDERS);
  const literal = isIP(hostname) && [{ address: hostname, family: isIP(hostname) }];
  return Promise.resolve(literal || resolve(hostname, FAMILIES[family ?? 0])).then((found) => {
    found.sort(
      (/** @type {any} */ a, /** @type {any} */ b) => (a.family - b.family) * ORDERS[order],
    );
    return all ? found : found[0];
  });
}

/** @param {4 | 6} family */
const addresses = (family) => async (/** @type {string} */ name, /** @type {any} */ options) => {
  if (options?.ttl) throw unsupported(`resolve${family} with \`ttl\``);
  const found = (await resolve(name, 0)).filter((it) => it.family === family);
  if (found.length > 0) return found.map(({ address }) => address);
  const syscall = family === 4 ? "queryA" : "queryAaaa";
  const error = new Error(`${syscall} ENODATA ${name}`);
  throw Object.assign(error, { code: "ENODATA", syscall, hostname: name });
};

/** @type {Record<string, (...args: any[]) => Promise<any>>} */
const queries = {
  resolve4: addresses(4),
  resolve6: addresses(6),
  async resolve(name, type = "A") {
    if (type !== "A" && type !== "AAAA") throw unsupported(`resolve of ${type} records`);
    return addresses(type === "A" ? 4 : 6)(name, {});
  },
};

/** @param {(...args: any[]) => Promise<any>} query @param {(result: any) => any[]} [spread] */
function withCallback(query, spread = (result) => [result]) {
  /** @param {any[]} args */
  function call(...args) {
    const callback = args.pop();
    if (typeof callback !== "function") throw new TypeError("the last argument must be a function");
    query(...args)
      .then((result) => callback(null, ...spread(result)), callback)
      .catch(reportError);
  }
  return Object.assign(call, { [Symbol.for("nodejs.util.promisify.custom")]: query });
}

/** @param {(query: (...args: any[]) => Promise<any>) => Function} style */
function moduleOf(style) {
  /** @type {Record<string, Function>} */
  const methods = {};
  for (const name in queries) methods[name] = style(queries[name]);
  for (const name of UNSUPPORTED) {
    const refuse = () => {
      throw unsupported(name);
    };
    methods[name] = name.endsWith("Servers") ? refuse : style(async () => refuse());
  }
  class Resolver {}
  Object.assign(Resolver.prototype, methods);
  return {
    ...codes,
    ...methods,
    Resolver,
    getDefaultResultOrder: () => defaultOrder,
    /** @param {string} order */
    setDefaultResultOrder(order) {
      check("order", order, ORDERS);
      defaultOrder = order;
    },
  };
}

export default {
  ...moduleOf(withCallback),
  ...{ ADDRCONFIG, ALL, V4MAPPED },
  lookup: withCallback(lookup, (it) => (Array.isArray(it) ? [it] : [it.address, it.family])),
  promises: { ...moduleOf((query) => query), lookup },
};
