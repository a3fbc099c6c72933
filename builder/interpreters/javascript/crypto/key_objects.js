// `KeyObject` and `CryptoKey`, and the forms in which `node:crypto` reads and writes keys.

import { refuse } from "../host/unsupported.js";
import * as der from "./der.js";
import { isSame } from "./hashes.js";
import * as keys from "./keys.js";
import { attempt, bytesOf, coded, encoded, requireOneOf, wrongType } from "./values.js";

/** @import { Key } from "./keys.js" */

/** @type {WeakMap<object, Key>} For the objects of both classes. */
const materials = new WeakMap();
/** @type {Record<string, string>} */
const LABELS = { pkcs1: "RSA ", sec1: "EC ", pkcs8: "", spki: "" };
/** An app has a few keys, and libraries such as jsonwebtoken pass one's text in every call. */
const DECODED_MAX = 16;
/** @type {Map<string, Key>} The first use of an RSA key costs as much as another signature. */
const decoded = new Map();

/** @param {any} object @returns {Key} */
export function materialOf(object) {
  const key = materials.get(object);
  if (key) return key;
  throw wrongType("the key", "a KeyObject or a CryptoKey", object);
}

/** @param {any} value */
export const isKeyObject = (value) => materials.has(value) && value instanceof KeyObject;
/** @param {any} value */
export const isCryptoKey = (value) => materials.has(value) && value instanceof CryptoKey;

export class KeyObject {
  constructor() {
    throw coded(
      "ERR_ILLEGAL_CONSTRUCTOR",
      "use createSecretKey, createPublicKey or createPrivateKey",
      TypeError,
    );
  }

  /** @param {CryptoKey} key */
  static from = (key) => keyObject(materialOf(key));

  get [Symbol.toStringTag]() {
    return "KeyObject";
  }

  get type() {
    return materialOf(this).type;
  }

  get symmetricKeySize() {
    return this.type === "secret" ? materialOf(this).secret.length : undefined;
  }

  get asymmetricKeyType() {
    return materialOf(this).kind;
  }

  get asymmetricKeyDetails() {
    const key = materialOf(this);
    if (key.kind !== "rsa") return key.curve ? { namedCurve: key.curve.name } : key.kind && {};
    const { modulusLength, exponent } = keys.rsaDetails(key);
    return { modulusLength, publicExponent: BigInt(`0x${der.hexOf(exponent)}`) };
  }

  /** @param {Record<string, any>} [options] */
  export(options) {
    return exportKey(materialOf(this), options);
  }

  /** @param {KeyObject} other */
  equals(other) {
    const [a, b] = [materialOf(this), materialOf(other)];
    return a.type === b.type && isSame(a.spki ?? a.secret, b.spki ?? b.secret);
  }

  /** @param {unknown} algorithm @param {boolean} extractable @param {string[]} usages */
  toCryptoKey(algorithm, extractable, usages) {
    return require("./web_keys.js").adopt(materialOf(this), algorithm, extractable, usages);
  }
}

export class CryptoKey {
  constructor() {
    throw coded("ERR_ILLEGAL_CONSTRUCTOR", "Illegal constructor", TypeError);
  }

  get [Symbol.toStringTag]() {
    return "CryptoKey";
  }
}

/** @param {Function} Class @param {Key} key @returns {any} */
function holding(Class, key) {
  const object = Object.create(Class.prototype);
  materials.set(object, key);
  return object;
}

/** @param {Key} key @returns {KeyObject} */
export const keyObject = (key) => holding(KeyObject, key);

/** @param {Key} key @param {{algorithm: object, extractable: boolean, usages: string[]}} properties */
export function cryptoKey(key, properties) {
  const object = holding(CryptoKey, key);
  Object.freeze(properties.usages);
  for (const [name, value] of Object.entries({ type: key.type, ...properties }))
    Object.defineProperty(object, name, { value, enumerable: true });
  return object;
}

/** @param {Key} key @param {Record<string, any>} [options] */
export function exportKey(key, { format, type, cipher, passphrase } = {}) {
  const isEncrypted = cipher !== undefined || passphrase !== undefined;
  if (isEncrypted && (type !== "pkcs8" || format === "jwk"))
    refuse(`an encrypted key as ${type ?? format}`, "use the type pkcs8");
  if (format === "jwk") return keys.toJwk(key);
  requireOneOf(
    "the format",
    format ?? "buffer",
    key.kind ? ["pem", "der", "jwk"] : ["buffer", "jwk"],
  );
  if (key.type === "secret") return encoded(key.secret);
  let data = keys.toDer(key, type);
  if (isEncrypted)
    data = keys.encryptPkcs8(data, String(cipher).toLowerCase(), bytesOf(passphrase));
  const label = `${isEncrypted ? "ENCRYPTED " : LABELS[type]}${key.type.toUpperCase()} KEY`;
  return format === "pem" ? der.toPem(label, data) : encoded(data);
}

/** @param {Uint8Array} certificate */
export function keyOfCertificate(certificate) {
  const fields = der.fieldsOf(der.fieldsOf(certificate)[0].whole);
  // The version is optional.
  return keys.fromSpki(fields[fields[0].tag === der.INTEGER ? 5 : 6].whole);
}

/** @param {Uint8Array} bytes @param {Key["type"]} wanted @param {Uint8Array} [password] */
function fromPem(bytes, wanted, password) {
  const block =
    (wanted === "public" && der.fromPem(bytes, /PUBLIC KEY$|^CERTIFICATE$/)) ||
    der.fromPem(bytes, /^(RSA |EC |ENCRYPTED )?PRIVATE KEY$/);
  if (!block) throw new Error(`it has no ${wanted} key in PEM format`);
  const { label, whole, der: data } = block;
  if (label === "CERTIFICATE") return keyOfCertificate(data);
  if (label === "PUBLIC KEY") return keys.fromSpki(data);
  if (label === "RSA PUBLIC KEY") return keys.parse(data, "public");
  if (!/^(RSA|EC) /.test(label)) return keys.fromPkcs8(data, password);
  if (!whole.includes("Proc-Type:")) return keys.parse(data, "private");
  if (!password)
    throw coded("ERR_MISSING_PASSPHRASE", "the key is encrypted; pass its passphrase", TypeError);
  return attempt("ERR_OSSL_BAD_DECRYPT", "decrypt the key", () =>
    keys.parse(Buffer.from(`${whole}\n\0`), "private", password),
  );
}

/** @param {Record<string, any>} options @param {"public" | "private"} wanted @returns {Key} */
function decode({ key, format = "pem", type, passphrase, encoding }, wanted) {
  if (format === "jwk")
    return attempt("ERR_CRYPTO_INVALID_JWK", "read the JWK", () => keys.fromJwk(key, wanted));
  requireOneOf("the format", format, ["pem", "der", "jwk"]);
  const bytes = bytesOf(key, encoding);
  const password = passphrase === undefined ? undefined : bytesOf(passphrase, encoding);
  return attempt("ERR_OSSL_UNSUPPORTED", "read the key", () => {
    if (format === "pem") return fromPem(bytes, wanted, password);
    requireOneOf("the type", type, [
      "pkcs1",
      "pkcs8",
      "sec1",
      ...(wanted === "public" ? ["spki"] : []),
    ]);
    if (type === "spki") return keys.fromSpki(bytes);
    if (type === "pkcs8") return keys.fromPkcs8(bytes, password);
    return keys.parse(
      bytes,
      type === "pkcs1" && der.fieldsOf(bytes).length === 2 ? "public" : "private",
    );
  });
}

/** @param {Record<string, any>} options @param {"public" | "private"} wanted @returns {Key} */
function decodeOnce(options, wanted) {
  const { key, format = "pem", passphrase, encoding } = options;
  const isText = typeof key === "string" || key instanceof Buffer;
  if (!isText || format !== "pem" || passphrase !== undefined || encoding !== undefined)
    return decode(options, wanted);
  const name = `${wanted} ${key}`;
  let found = decoded.get(name);
  if (!found) {
    found = decode(options, wanted);
    if (decoded.size === DECODED_MAX) decoded.clear();
    decoded.set(name, found);
  }
  return found;
}

/** @param {Key} key @param {string} wanted */
const wrongKey = (key, wanted) =>
  coded(
    "ERR_CRYPTO_INVALID_KEY_OBJECT_TYPE",
    `Invalid key object type ${key.type}, expected ${wanted}.`,
    TypeError,
  );

/** @param {any} input a key in any form, or options with `key` @param {"public" | "private"} wanted */
export function asymmetricKey(input, wanted) {
  const options = input?.key === undefined ? { key: input } : input;
  const key = materials.get(options.key) ?? decodeOnce(options, wanted);
  if (key.type === wanted) return key;
  if (key.type === "private") return keys.publicOf(key);
  throw wrongKey(key, wanted);
}

/** @param {any} input bytes, text or a secret key @param {string} [encoding] @returns {Uint8Array} */
export function secretOf(input, encoding) {
  const key = materials.get(input);
  if (key && key.type !== "secret") throw wrongKey(key, "secret");
  return key ? key.secret : bytesOf(input, encoding);
}
