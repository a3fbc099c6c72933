// `node:crypto`: hashes, key derivation and random numbers.

import { hmac } from "@noble/hashes/hmac";
import { Transform } from "node:stream";
import library from "std:crypto";

import { HASHES, hashOf, pbkdf2, scrypt } from "../host/hashes.js";
import { view } from "../web/bytes.js";

/** @param {any} data @param {any} [encoding] */
function bytesOf(data, encoding) {
  if (typeof data === "string") return Buffer.from(data, encoding);
  return view(data instanceof library.KeyObject ? data.export() : data);
}

class Hash extends Transform {
  #state;

  /** @param {any} state */
  constructor(state) {
    super();
    this.#state = state;
  }

  /** @param {unknown} data @param {string} [encoding] */
  update(data, encoding) {
    this.#open().update(bytesOf(data, encoding));
    return this;
  }

  /** @param {any} [encoding] */
  digest(encoding) {
    const bytes = Buffer.from(this.#open().digest());
    this.#state = undefined;
    return encoding && encoding !== "buffer" ? bytes.toString(encoding) : bytes;
  }

  copy() {
    return new Hash(this.#open()._cloneInto());
  }

  #open() {
    if (this.#state) return this.#state;
    throw Object.assign(new Error("Digest already called"), { code: "ERR_CRYPTO_HASH_FINALIZED" });
  }

  /** @type {Transform["_transform"]} */
  _transform(chunk, _, done) {
    this.update(chunk);
    done();
  }

  /** @type {Transform["_flush"]} */
  _flush(done) {
    done(null, this.digest());
  }
}

/** @type {Record<string, (...args: any[]) => any>} */
const functions = {
  getHashes: () => Object.keys(HASHES),
  createHash: (name) => new Hash(hashOf(name).create()),
  createHmac: (name, key) => new Hash(hmac.create(hashOf(name), bytesOf(key))),
  hash: (name, data, encoding = "hex") => functions.createHash(name).update(data).digest(encoding),
  pbkdf2Sync: (password, salt, iterations, length, name) =>
    Buffer.from(pbkdf2(hashOf(name), bytesOf(password), bytesOf(salt), { iterations, length })),
  scryptSync(password, salt, length, options = {}) {
    const { cost = 16384, blockSize = 8, parallelization = 1 } = options;
    const { N = cost, r = blockSize, p = parallelization, maxmem = 32 * 1024 * 1024 } = options;
    return Buffer.from(scrypt(bytesOf(password), bytesOf(salt), { N, r, p, length, maxmem }));
  },
  randomBytes(size, done) {
    const bytes = crypto.getRandomValues(Buffer.alloc(size));
    return done ? process.nextTick(done, null, bytes) : bytes;
  },
  // The library takes anything but a view for empty: it would fill nothing, and find all equal.
  timingSafeEqual: (a, b) => library.timingSafeEqual(view(a), view(b)),
  randomFillSync(data, offset = 0, size) {
    const unit = data.BYTES_PER_ELEMENT ?? 1;
    const end = size === undefined ? data.byteLength : (offset + size) * unit;
    if (!(offset >= 0 && offset * unit <= end && end <= data.byteLength))
      throw new RangeError(
        `bytes ${offset * unit} to ${end} are outside a buffer of ${data.byteLength}`,
      );
    crypto.getRandomValues(view(data).subarray(offset * unit, end));
    return data;
  },
  // jsonwebtoken tries this when `createPublicKey` fails. Anyone could then sign with the public key.
  createSecretKey(key, encoding) {
    if (Buffer.from(bytesOf(key, encoding)).includes("-----BEGIN "))
      throw new TypeError("a key in PEM format cannot be a secret key; use random bytes");
    return library.createSecretKey(key, encoding);
  },
  randomInt(...args) {
    const done = typeof args.at(-1) === "function" && args.pop();
    const [min, max] = args.length > 1 ? args : [0, args[0]];
    const range = max - min;
    if (!Number.isInteger(range) || range < 1 || range >= 2 ** 48) {
      throw new RangeError(
        `the range from ${min} to ${max} must hold between 1 and 2^48 - 1 integers`,
      );
    }
    let drawn;
    do drawn = functions.randomBytes(6).readUIntBE(0, 6);
    while (drawn >= 2 ** 48 - (2 ** 48 % range));
    return done ? process.nextTick(done, null, min + (drawn % range)) : min + (drawn % range);
  },
};

const all = { ...library, ...functions, Hash, Hmac: Hash };
for (const name of ["pbkdf2", "scrypt", "randomFill"]) {
  all[name] = (/** @type {any[]} */ ...args) =>
    process.nextTick(args.pop(), null, all[`${name}Sync`](...args));
}
for (const name of [
  "createSign",
  "createVerify",
  "createPrivateKey",
  "createPublicKey",
  "createECDH",
  "generateKeyPair",
  "generateKeyPairSync",
  "sign",
  "verify",
]) {
  all[name] = () => {
    throw new Error(
      `crypto.${name} is not supported; use a JavaScript library such as @noble/curves`,
    );
  };
}
export default all;
