// `node:crypto`. Work with a callback runs at once, because a task has one thread.

import { X509Certificate } from "../crypto/certificate.js";
import { CIPHERS } from "../crypto/ciphers.js";
import { ECDH } from "../crypto/ecdh.js";
import * as hashes from "../crypto/hashes.js";
import { asymmetricKey, exportKey, KeyObject, keyObject, secretOf } from "../crypto/key_objects.js";
import { CURVES, fromSecret, generate, publicOf } from "../crypto/keys.js";
import * as operations from "../crypto/operations.js";
import * as streams from "../crypto/streams.js";
import {
  bytesOf,
  coded,
  encoded,
  randomBytes,
  requireIntegers,
  requireOneOf,
  wrongType,
} from "../crypto/values.js";
import { fillRandom } from "../host/random.js";
import { refusals } from "../host/unsupported.js";
import { view } from "../web/bytes.js";

const { hashOf } = hashes;

/** OpenSSL's bits, which `node:tls` reads in `secureOptions`. */
const SSL_OPTIONS = {
  SSL_OP_ALL: 2147485776,
  SSL_OP_ALLOW_UNSAFE_LEGACY_RENEGOTIATION: 1 << 18,
  SSL_OP_CIPHER_SERVER_PREFERENCE: 1 << 22,
  SSL_OP_LEGACY_SERVER_CONNECT: 4,
  SSL_OP_NO_COMPRESSION: 1 << 17,
  SSL_OP_NO_RENEGOTIATION: 1 << 30,
  SSL_OP_NO_SSLv2: 0,
  SSL_OP_NO_SSLv3: 1 << 25,
  SSL_OP_NO_TICKET: 1 << 14,
  SSL_OP_NO_TLSv1: 1 << 26,
  SSL_OP_NO_TLSv1_1: 1 << 28,
  SSL_OP_NO_TLSv1_2: 1 << 27,
  SSL_OP_NO_TLSv1_3: 1 << 29,
};
const REFUSED = `Certificate DiffieHellman DiffieHellmanGroup checkPrime checkPrimeSync createDiffieHellman
  createDiffieHellmanGroup generatePrime generatePrimeSync getDiffieHellman setEngine setFips`;

/** @param {Function} apply @param {"public" | "private"} type */
const rsa = (apply, type) => (/** @type {any} */ key, /** @type {unknown} */ data) =>
  encoded(apply(asymmetricKey(key, type), bytesOf(data, key.encoding), key));

/** @type {Record<string, (...args: any[]) => any>} Each also has a form with a callback, without `Sync`. */
const blocking = {
  argon2Sync: hashes.argon2,
  pbkdf2Sync: (password, salt, iterations, length, name) =>
    hashes.pbkdf2(hashOf(name), bytesOf(password), bytesOf(salt), { iterations, length }),
  hkdfSync(name, key, salt, info, length) {
    const options = { info: bytesOf(info), length };
    return new Uint8Array(hashes.hkdf(hashOf(name), secretOf(key), bytesOf(salt), options)).buffer;
  },
  scryptSync(password, salt, length, options = {}) {
    const { cost = 16384, blockSize = 8, parallelization = 1 } = options;
    const { N = cost, r = blockSize, p = parallelization, maxmem = 32 * 1024 * 1024 } = options;
    return hashes.scrypt(bytesOf(password), bytesOf(salt), { N, r, p, length, maxmem });
  },
  generateKeySync(type, { length }) {
    requireOneOf("the type", type, ["aes", "hmac"]);
    if (type === "aes") requireOneOf("the length", length, [128, 192, 256]);
    requireIntegers({ length }, 8);
    return keyObject(fromSecret(randomBytes(length >> 3)));
  },
  generateKeyPairSync(type, options = {}) {
    const key = generate(type, options);
    const output = (/** @type {typeof key} */ it, /** @type {any} */ form) =>
      form ? exportKey(it, form) : keyObject(it);
    return {
      publicKey: output(publicOf(key), options.publicKeyEncoding),
      privateKey: output(key, options.privateKeyEncoding),
    };
  },
  randomFillSync(data, offset = 0, size) {
    const unit = data.BYTES_PER_ELEMENT ?? 1;
    const end = size === undefined ? data.byteLength : (offset + size) * unit;
    if (!(offset >= 0 && offset * unit <= end && end <= data.byteLength)) {
      const message = `bytes ${offset * unit} to ${end} are outside a buffer of ${data.byteLength}`;
      throw coded("ERR_OUT_OF_RANGE", message, RangeError);
    }
    fillRandom(view(data).subarray(offset * unit, end));
    return data;
  },
};

/** @type {Record<string, (...args: any[]) => any>} A callback is optional. */
const either = {
  sign: (name, data, key) =>
    encoded(operations.sign(asymmetricKey(key, "private"), name, bytesOf(data), key)),
  verify: (name, data, key, signature) =>
    operations.verify(asymmetricKey(key, "public"), name, bytesOf(data), bytesOf(signature), key),
  diffieHellman: ({ privateKey, publicKey }) =>
    encoded(
      operations.agree(asymmetricKey(privateKey, "private"), asymmetricKey(publicKey, "public")),
    ),
  randomBytes(size) {
    requireIntegers({ size: typeof size === "number" ? Math.floor(size) : size }, 0);
    return randomBytes(Math.floor(size));
  },
  randomInt(...args) {
    const [min, max] = args[1] === undefined ? [0, args[0]] : args;
    const range = max - min;
    if (![min, max].every(Number.isSafeInteger) || range < 1 || range >= 2 ** 48) {
      const message = `the range from ${min} to ${max} must hold between 1 and 2^48 - 1 integers`;
      throw coded("ERR_OUT_OF_RANGE", message, RangeError);
    }
    let drawn;
    do drawn = randomBytes(6).readUIntBE(0, 6);
    while (drawn >= 2 ** 48 - (2 ** 48 % range));
    return min + (drawn % range);
  },
};

/** @type {Record<string, any>} */
const all = {
  ...refusals("crypto", REFUSED.split(/\s+/)),
  ...blocking,
  ...streams,
  ECDH,
  KeyObject,
  X509Certificate,
  constants: { ...operations.RSA, ...SSL_OPTIONS },
  webcrypto: crypto,
  get subtle() {
    return crypto.subtle;
  },
  getRandomValues: crypto.getRandomValues,
  randomUUID: crypto.randomUUID,
  getFips: () => 0,
  getHashes: () =>
    [...hashes.HASH_NAMES, ...[1, 224, 256, 384, 512].map((it) => `RSA-SHA${it}`)].sort(),
  getCiphers: () => [...CIPHERS.keys()].sort(),
  getCurves: () => CURVES.map((it) => it.name),
  getCipherInfo: (/** @type {string} */ name) =>
    structuredClone(CIPHERS.get(String(name).toLowerCase())),
  createPublicKey: (/** @type {unknown} */ key) => keyObject(asymmetricKey(key, "public")),
  createPrivateKey: (/** @type {unknown} */ key) => keyObject(asymmetricKey(key, "private")),
  publicEncrypt: rsa(operations.applyRsa, "public"),
  privateDecrypt: rsa(operations.applyRsa, "private"),
  privateEncrypt: rsa(operations.applyRsaBackwards, "private"),
  publicDecrypt: rsa(operations.applyRsaBackwards, "public"),

  /**
   * jsonwebtoken tries this when `createPublicKey` fails, as it does for a type of key that Skep
   * lacks. Anyone could then sign with the public key.
   * @param {unknown} key @param {string} [encoding]
   */
  createSecretKey(key, encoding) {
    if (Buffer.from(bytesOf(key, encoding)).includes("-----BEGIN "))
      throw new TypeError("a key in PEM format cannot be a secret key; use random bytes");
    return keyObject(fromSecret(bytesOf(key, encoding)));
  },

  /** @param {string} name @param {unknown} data @param {any} options */
  hash(name, data, options = "hex") {
    const isEncoding = typeof options === "string";
    const hash = new streams.Hash(name, isEncoding ? undefined : options);
    return hash.update(data).digest(isEncoding ? options : (options.outputEncoding ?? "hex"));
  },

  /** @param {ArrayBufferView} a @param {ArrayBufferView} b */
  timingSafeEqual(a, b) {
    if (view(a).length === view(b).length) return hashes.isSame(view(a), view(b));
    throw coded(
      "ERR_CRYPTO_TIMING_SAFE_EQUAL_LENGTH",
      "Input buffers must have the same byte length",
      RangeError,
    );
  },
};

for (const name of [...Object.keys(streams), "ECDH"])
  all[`create${name}`] = (/** @type {unknown[]} */ ...args) => Reflect.construct(all[name], args);

for (const [name, work] of Object.entries({ ...blocking, ...either })) {
  all[name.replace(/Sync$/, "")] = (/** @type {any[]} */ ...args) => {
    const done = args.at(-1);
    if (typeof done !== "function" && name in either) return work(...args);
    if (typeof done !== "function") throw wrongType("the callback", "a function", done);
    try {
      const result = work(...args.slice(0, -1));
      setImmediate(
        done,
        null,
        ...(name === "generateKeyPairSync" ? Object.values(result) : [result]),
      );
    } catch (error) {
      // Node checks the arguments at once, and reports other failures later.
      if (error instanceof TypeError || error instanceof RangeError) throw error;
      setImmediate(done, error);
    }
  };
}
all.generateKeyPair[Symbol.for("nodejs.util.promisify.custom")] = async (
  /** @type {unknown[]} */ ...args
) => blocking.generateKeyPairSync(...args);
all.pseudoRandomBytes = all.randomBytes;

export default all;
