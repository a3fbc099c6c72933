// `crypto.subtle`, for digests and secret keys.

import { cbc, gcm } from "@noble/ciphers/aes";
import { equalBytes } from "@noble/ciphers/utils";
import { hkdf } from "@noble/hashes/hkdf";
import { hmac } from "@noble/hashes/hmac";

import { hashOf, pbkdf2 } from "../host/hashes.js";
import { view } from "./bytes.js";

const CIPHER = ["encrypt", "decrypt", "wrapKey", "unwrapKey"];
const DERIVATION = ["deriveBits", "deriveKey"];
/** @type {Record<string, string[]>} */
const USAGES = {
  HMAC: ["sign", "verify"],
  "AES-GCM": CIPHER,
  "AES-CBC": CIPHER,
  PBKDF2: DERIVATION,
  HKDF: DERIVATION,
};
const ALGORITHMS = Object.keys(USAGES);
/** @type {WeakMap<CryptoKey, Uint8Array>} */
const secrets = new WeakMap();

export class CryptoKey {
  type = "secret";
  get [Symbol.toStringTag]() {
    return "CryptoKey";
  }
}

/** @param {any} algorithm @returns {string} */
const nameOf = (algorithm) => (algorithm.name ?? algorithm).toUpperCase();
/** @param {any} algorithm */
const hashIn = (algorithm) => hashOf(nameOf(algorithm.hash));
/** @param {any} algorithm */
const keyBits = (algorithm) => algorithm.length ?? hashIn(algorithm).blockLen * 8;
/** @param {string} what @param {string} instead */
const unsupported = (what, instead) =>
  new DOMException(`${what} is not supported; use ${instead}`, "NotSupportedError");

/** @param {unknown} algorithm */
function supportedName(algorithm) {
  if (ALGORITHMS.includes(nameOf(algorithm))) return nameOf(algorithm);
  throw unsupported(nameOf(algorithm), ALGORITHMS.join(", "));
}

/** @param {unknown} algorithm @param {any} key @param {string} usage */
function secretFor(algorithm, key, usage) {
  if (key.algorithm.name === nameOf(algorithm) && key.usages.includes(usage))
    return /** @type {Uint8Array} */ (secrets.get(key));
  throw new DOMException(
    `the key does not allow ${usage} with ${nameOf(algorithm)}`,
    "InvalidAccessError",
  );
}

/** @param {"encrypt" | "decrypt"} usage @param {any[]} args */
function cipher(usage, [algorithm, key, data]) {
  const { iv, additionalData, tagLength = 128 } = algorithm;
  if (tagLength !== 128) throw unsupported(`a tag of ${tagLength} bits`, "128");
  const secret = secretFor(algorithm, key, usage);
  try {
    const mode =
      nameOf(algorithm) === "AES-GCM"
        ? gcm(secret, view(iv), additionalData && view(additionalData))
        : cbc(secret, view(iv));
    return mode[usage](view(data));
  } catch (error) {
    throw new DOMException(`cannot ${usage}: ${error}`, "OperationError");
  }
}

/** @param {string} usage @param {any[]} args */
function derive(usage, [algorithm, key, bits]) {
  if (bits === null || bits % 8 !== 0)
    throw new DOMException(`a length must be a multiple of 8 bits, got ${bits}`, "OperationError");
  const [hash, secret, salt] = [
    hashIn(algorithm),
    secretFor(algorithm, key, usage),
    view(algorithm.salt),
  ];
  if (nameOf(algorithm) === "HKDF") return hkdf(hash, secret, salt, view(algorithm.info), bits / 8);
  return pbkdf2(hash, secret, salt, { iterations: algorithm.iterations, length: bits / 8 });
}

/** @param {string} usage @param {any[]} args */
const authenticate = (usage, [algorithm, key, data]) =>
  hmac(hashIn(key.algorithm), secretFor(algorithm, key, usage), view(data));

/** @type {Record<string, (...args: any[]) => unknown>} */
const operations = {
  digest: (algorithm, data) => hashOf(nameOf(algorithm))(view(data)),
  sign: (...args) => authenticate("sign", args),
  verify: (algorithm, key, signature, data) =>
    equalBytes(authenticate("verify", [algorithm, key, data]), view(signature)),
  encrypt: (...args) => cipher("encrypt", args),
  decrypt: (...args) => cipher("decrypt", args),
  deriveBits: (...args) => derive("deriveBits", args),
  deriveKey: (algorithm, key, wanted, ...rest) =>
    operations.importKey(
      "raw",
      derive("deriveKey", [algorithm, key, keyBits(wanted)]),
      wanted,
      ...rest,
    ),
  generateKey(algorithm, ...rest) {
    supportedName(algorithm);
    return operations.importKey(
      "raw",
      crypto.getRandomValues(new Uint8Array(keyBits(algorithm) / 8)),
      algorithm,
      ...rest,
    );
  },
  importKey(format, data, wanted, extractable, usages) {
    const name = supportedName(wanted);
    if (format !== "raw" && format !== "jwk")
      throw unsupported(`the format ${format}`, "raw or jwk");
    const secret = view(format === "jwk" ? Buffer.from(data.k, "base64url") : data).slice();
    if (name === "HMAC" && secret.length === 0)
      throw new DOMException("an HMAC key cannot be empty", "DataError");
    if (name.startsWith("AES") && ![16, 24, 32].includes(secret.length))
      throw new DOMException(
        `an AES key has 16, 24 or 32 bytes, got ${secret.length}`,
        "DataError",
      );
    if ([...usages].some((usage) => !USAGES[name].includes(usage)))
      throw new DOMException(`${name} allows ${USAGES[name]}, got ${usages}`, "SyntaxError");
    const algorithm = {
      name,
      length: secret.length * 8,
      ...(name === "HMAC" && { hash: { name: nameOf(wanted.hash) } }),
    };
    const key = Object.freeze(
      Object.assign(new CryptoKey(), { algorithm, extractable, usages: [...usages] }),
    );
    secrets.set(key, secret);
    return key;
  },
  exportKey(format, key) {
    if (!key.extractable)
      throw new DOMException("the key is not extractable", "InvalidAccessError");
    if (format === "raw") return secrets.get(key);
    if (format !== "jwk") throw unsupported(`the format ${format}`, "raw or jwk");
    const k = secrets.get(key)?.toBase64({ alphabet: "base64url", omitPadding: true });
    return { kty: "oct", k, ext: true, key_ops: key.usages };
  },
};

/** @type {typeof operations} */
export const subtle = {};
for (const [name, operation] of Object.entries(operations)) {
  subtle[name] = async (...args) => {
    const result = operation(...args);
    return result instanceof Uint8Array ? new Uint8Array(result).buffer : result;
  };
}
