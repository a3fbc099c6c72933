// Hashes, HMAC and key derivation, over engine/hashes.c.

import native from "skep:hashes";

import { refuse } from "../host/unsupported.js";
import { bytesOf, coded, EMPTY, requireIntegers, requireOneOf } from "./values.js";

/** @typedef {{name: string, index: number, size: number, block: number, id?: number}} Hash */

/** In the order of hashes.zig: the sizes of a digest and a block, and Mbed TLS's number. */
const TABLE = {
  md5: [16, 64, 3],
  sha1: [20, 64, 5],
  sha224: [28, 64, 8],
  sha256: [32, 64, 9],
  sha384: [48, 128, 10],
  sha512: [64, 128, 11],
  "sha512-224": [28, 128],
  "sha512-256": [32, 128],
  "sha3-224": [28, 144, 16],
  "sha3-256": [32, 136, 17],
  "sha3-384": [48, 104, 18],
  "sha3-512": [64, 72, 19],
  blake2b512: [64, 128],
  blake2s256: [32, 64],
  ripemd160: [20, 64, 4],
  shake128: [16, 168],
  shake256: [32, 136],
};
export const HASH_NAMES = Object.keys(TABLE);
/** @type {Map<string, Hash>} */
const HASHES = new Map(
  Object.entries(TABLE).map(([name, [size, block, id]], index) => [
    name,
    { name, index, size, block, id },
  ]),
);
const ARGON2_MODES = ["argon2d", "argon2i", "argon2id"];

/** @param {unknown} name */
const plainName = (name) =>
  String(name)
    .toLowerCase()
    .replace(/^(rsa-|ecdsa-with-)|withrsaencryption$/g, "")
    .replace(/^(sha|shake|ripemd)-/, "$1")
    .replace(/^(rmd160|ripemd)$/, "ripemd160")
    .replace("/", "-");

/** @param {string} name such as `sha256`, `SHA-256` or `RSA-SHA256` */
export function hashOf(name) {
  const hash = HASHES.get(name) ?? HASHES.get(plainName(name));
  if (hash) return hash;
  const message = `the hash ${name} is not supported; use one of ${HASH_NAMES.join(", ")}`;
  throw coded("ERR_CRYPTO_INVALID_DIGEST", message, TypeError);
}

/** @param {Hash} hash @param {string} use */
export const idOf = (hash, use) => hash.id ?? refuse(`${use} with ${hash.name}`, "use sha256");

/** @param {Hash} hash */
export const isExtendable = (hash) => hash.name.startsWith("shake");

/** A hash or an HMAC that is under way. */
export class Digest {
  /** @param {Hash} hash @param {Uint8Array} [key] for an HMAC */
  constructor(hash, key) {
    if (key && isExtendable(hash)) refuse(`HMAC with ${hash.name}`);
    this.hash = hash;
    this.index = hash.index + (key ? HASHES.size : 0);
    this.state = native.start(this.index, key ?? EMPTY);
  }

  /** @param {Uint8Array} data */
  update(data) {
    native.update(this.index, this.state, data);
    return this;
  }

  finish(size = this.hash.size) {
    const digest = Buffer.alloc(size);
    native.finish(this.index, this.state, digest);
    return digest;
  }
}

/** @type {(a: Uint8Array, b: Uint8Array) => boolean} It takes as long for any content. */
export const isSame = native.isSame;

/** @param {number} length @param {(key: Uint8Array) => void} fill */
function derived(length, fill) {
  requireIntegers({ keylen: length }, 0);
  const key = Buffer.alloc(length);
  if (length) fill(key);
  return key;
}

/**
 * @param {Hash} hash @param {Uint8Array} password @param {Uint8Array} salt
 * @param {{iterations: number, length: number}} options
 */
export function pbkdf2(hash, password, salt, { iterations, length }) {
  requireIntegers({ iterations });
  return derived(length, (key) => native.pbkdf2(key, password, salt, hash.index, iterations));
}

/**
 * @param {Hash} hash @param {Uint8Array} secret @param {Uint8Array} salt
 * @param {{info: Uint8Array, length: number}} options
 */
export function hkdf(hash, secret, salt, { info, length }) {
  if (length > 255 * hash.size) {
    const message = `HKDF with ${hash.name} gives at most ${255 * hash.size} bytes, got ${length}`;
    throw coded("ERR_CRYPTO_INVALID_KEYLEN", message, RangeError);
  }
  return derived(length, (key) => native.hkdf(key, secret, salt, info, idOf(hash, "HKDF")));
}

/** @param {Uint8Array} password @param {Uint8Array} salt @param {Record<string, number>} options */
export function scrypt(password, salt, { N, r, p, length, maxmem }) {
  const memory = 128 * r * (N + p + 2);
  const invalid = (/** @type {string} */ message) =>
    coded("ERR_CRYPTO_INVALID_SCRYPT_PARAMS", message, RangeError);
  requireIntegers({ N, r, p, memory });
  if (N < 2 || N & (N - 1)) throw invalid(`N must be a power of two above 1, got ${N}`);
  if (memory > maxmem) throw invalid(`scrypt needs ${memory} bytes; raise maxmem from ${maxmem}`);
  return derived(length, (key) => native.scrypt(key, password, salt, Math.log2(N), r, p, memory));
}

/** @param {string} algorithm @param {Record<string, any>} options those of Node's `argon2` */
export function argon2(algorithm, options) {
  const { message, nonce, secret = EMPTY, associatedData = EMPTY } = options;
  const { parallelism, tagLength, memory, passes } = options;
  const inputs = [message, nonce, secret, associatedData].map((it) => bytesOf(it));
  requireOneOf("the algorithm", algorithm, ARGON2_MODES);
  requireIntegers({ parallelism, passes });
  requireIntegers({ tagLength }, 4);
  requireIntegers({ "the nonce's length": inputs[1].length }, 8);
  requireIntegers({ memory }, 8 * parallelism, 2 ** 21 - 1);
  const mode = ARGON2_MODES.indexOf(algorithm);
  return derived(tagLength, (key) =>
    native.argon2(key, ...inputs, mode, passes, memory, parallelism),
  );
}
