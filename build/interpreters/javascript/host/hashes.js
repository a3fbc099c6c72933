// The compiled functions of native.wat, in the shape that the HMAC and HKDF of @noble/hashes accept.

import { hmac } from "@noble/hashes/hmac";
import compiled from "skep:javascript/native";

import { concat } from "../web/bytes.js";

/** The size of the modules' input buffer. */
const UPDATE_BYTES_MAX = 16 * 1024;
/** Keeps sizes and counts within 32 bits. */
const COUNT_MAX = 2 ** 31 - 1;

/**
 * @param {number} index
 * @param {number} stateBytes
 * @param {number} blockLen
 * @param {number} outputLen
 */
function define(index, stateBytes, blockLen, outputLen) {
  /** @returns {any} */
  const create = (state = compiled.start(index, outputLen * 8, stateBytes)) => ({
    ...{ state, blockLen, outputLen },
    /** @param {Uint8Array} data */
    update(data) {
      for (let at = 0; at < data.length; at += UPDATE_BYTES_MAX) {
        this.state = compiled.update(index, this.state, data.subarray(at, at + UPDATE_BYTES_MAX));
      }
      return this;
    },
    digest() {
      return compiled.finish(index, this.state, outputLen);
    },
    /** @param {Uint8Array} output */
    digestInto(output) {
      output.set(this.digest());
    },
    _cloneInto() {
      return create(this.state);
    },
    destroy() {},
  });
  const hash = (/** @type {Uint8Array} */ data) => create().update(data).digest();
  return Object.assign(hash, { index, blockLen, outputLen, create });
}

/** @type {Record<string, ReturnType<typeof define>>} */
export const HASHES = {
  md5: define(0, 152, 64, 16),
  sha1: define(1, 92, 64, 20),
  sha224: define(2, 112, 64, 28),
  sha256: define(2, 112, 64, 32),
  sha384: define(3, 208, 128, 48),
  sha512: define(3, 208, 128, 64),
};

/** @param {string} name such as `sha256` or `SHA-256` */
export function hashOf(name) {
  const hash = HASHES[name.toLowerCase().replace(/^rsa|-/g, "")];
  if (hash) return hash;
  throw new DOMException(
    `the hash ${name} is not supported; use one of ${Object.keys(HASHES).join(", ")}`,
    "NotSupportedError",
  );
}

/** @param {Record<string, number>} counts */
function requirePositive(counts) {
  for (const [name, count] of Object.entries(counts)) {
    if (Number.isInteger(count) && count >= 1 && count <= COUNT_MAX) continue;
    throw new RangeError(`${name} must be an integer between 1 and ${COUNT_MAX}, got ${count}`);
  }
}

/**
 * @param {typeof HASHES.md5} hash
 * @param {Uint8Array} password
 * @param {Uint8Array} salt
 * @param {{iterations: number, length: number}} options
 */
export function pbkdf2(hash, password, salt, { iterations, length }) {
  requirePositive({ iterations, length });
  const keyed = hmac.create(hash, password);
  const blocks = Array.from({ length: Math.ceil(length / hash.outputLen) }, (_, index) => {
    const number = Buffer.alloc(4);
    number.writeUInt32BE(index + 1);
    const first = keyed.clone().update(salt).update(number).digest();
    return compiled.iterate(hash.index, keyed.iHash.state, keyed.oHash.state, first, iterations);
  });
  return concat(blocks).subarray(0, length);
}

/** @param {Uint8Array} password @param {Uint8Array} salt @param {Record<string, number>} options */
export function scrypt(password, salt, { N, r, p, length, maxmem }) {
  const memory = 128 * r * (N + p + 2);
  requirePositive({ N, r, p, memory });
  if (N < 2 || N & (N - 1)) throw new RangeError(`N must be a power of two above 1, got ${N}`);
  if (memory > maxmem)
    throw new RangeError(`scrypt needs ${memory} bytes; raise maxmem from ${maxmem}`);
  const blocks = pbkdf2(HASHES.sha256, password, salt, { iterations: 1, length: 128 * r * p });
  return pbkdf2(HASHES.sha256, password, compiled.mix(blocks, r, N, p), { iterations: 1, length });
}
