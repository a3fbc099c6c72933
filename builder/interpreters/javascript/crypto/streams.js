// The classes of `node:crypto` that take their data in parts, and are also streams.

import { Transform } from "node:stream";
import { StringDecoder } from "node:string_decoder";

import { defineLazily } from "../node/legacy.js";
import { Cipher } from "./ciphers.js";
import { Digest, hashOf, isExtendable } from "./hashes.js";
import { asymmetricKey, secretOf } from "./key_objects.js";
import { signDigest, verifyDigest } from "./operations.js";
import { bytesOf, coded, EMPTY, encoded, requireIntegers } from "./values.js";

/** Few of these objects are used as streams, and a stream's state costs more than a short hash. */
class LazyTransform {
  /** @param {any} [options] */
  constructor(options) {
    this._options = options;
  }
}
Object.setPrototypeOf(LazyTransform.prototype, Transform.prototype);
for (const name of ["_readableState", "_writableState"]) {
  defineLazily(LazyTransform.prototype, name, (stream) => {
    Reflect.apply(Transform, stream, [stream._options]);
    return stream[name];
  });
}

/** @param {(error: any, data?: unknown) => void} done @param {() => unknown} work */
function settle(done, work) {
  let result;
  try {
    result = work();
  } catch (error) {
    return done(error);
  }
  done(null, result);
}

class Digesting extends LazyTransform {
  /** @type {Digest | undefined} */
  #digest;

  /** @param {Digest} digest @param {unknown} options */
  constructor(digest, options) {
    super(options);
    this.#digest = digest;
  }

  _open() {
    if (this.#digest) return this.#digest;
    throw coded("ERR_CRYPTO_HASH_FINALIZED", "Digest already called");
  }

  _take() {
    const digest = this._open();
    this.#digest = undefined;
    return digest;
  }

  /** @param {unknown} data @param {string} [encoding] */
  update(data, encoding) {
    this._open().update(data instanceof Uint8Array ? data : bytesOf(data, encoding));
    return this;
  }

  /** @param {unknown} chunk @param {string} encoding @param {any} done */
  _transform(chunk, encoding, done) {
    settle(done, () => void this.update(chunk, encoding));
  }
}

export class Hash extends Digesting {
  #size;

  /** @param {string} name @param {Record<string, any>} [options] @param {Uint8Array} [key] */
  constructor(name, options, key) {
    const hash = hashOf(name);
    super(new Digest(hash, key), options);
    this.#size = options?.outputLength ?? hash.size;
    if (this.#size === hash.size) return;
    requireIntegers(
      { outputLength: this.#size },
      ...(isExtendable(hash) ? [0] : [hash.size, hash.size]),
    );
  }

  /** @param {any} [encoding] */
  digest(encoding) {
    const bytes = this._take().finish(this.#size);
    return encoding && encoding !== "buffer" ? bytes.toString(encoding) : bytes;
  }

  /** @param {Record<string, any>} [options] */
  copy(options) {
    const { hash, state, index } = this._open();
    const copy = new Hash(hash.name, options);
    Object.assign(copy._open(), { index, state: state.slice() });
    return copy;
  }

  /** As in Node, `digest` still works afterwards. @param {any} done */
  _flush(done) {
    settle(done, () => this._open().finish(this.#size));
  }
}

export class Hmac extends Hash {
  /** @param {string} name @param {unknown} key @param {Record<string, any>} [options] */
  constructor(name, key, options) {
    super(name, options, secretOf(key, options?.encoding));
  }
}

export class Sign extends Digesting {
  /** @param {string} name @param {unknown} [options] */
  constructor(name, options) {
    super(new Digest(hashOf(name)), options);
  }

  /** @param {any} key @param {string} [encoding] */
  sign(key, encoding) {
    return encoded(signDigest(asymmetricKey(key, "private"), this._take(), key), encoding);
  }
}

export class Verify extends Digesting {
  /** @param {string} name @param {unknown} [options] */
  constructor(name, options) {
    super(new Digest(hashOf(name)), options);
  }

  /** @param {any} key @param {unknown} signature @param {string} [encoding] */
  verify(key, signature, encoding) {
    return verifyDigest(
      asymmetricKey(key, "public"),
      this._take(),
      bytesOf(signature, encoding),
      key,
    );
  }
}

class Ciphering extends LazyTransform {
  /** @type {StringDecoder | undefined} A character or a group of Base64 can span two results. */
  #decoder;

  /** @param {"encrypt" | "decrypt"} act @param {any[]} args */
  constructor(act, [name, key, iv, options]) {
    super(options);
    const vector = iv === null ? EMPTY : bytesOf(iv);
    this._cipher = new Cipher(
      act,
      name,
      secretOf(key, options?.encoding),
      vector,
      options?.authTagLength,
    );
  }

  /** @param {Uint8Array} bytes @param {any} encoding */
  #output(bytes, encoding) {
    if (!encoding || encoding === "buffer") return encoded(bytes);
    this.#decoder ??= new StringDecoder(encoding);
    return this.#decoder[this._cipher.isFinished ? "end" : "write"](encoded(bytes));
  }

  /** @param {unknown} data @param {string} [inputEncoding] @param {string} [outputEncoding] */
  update(data, inputEncoding, outputEncoding) {
    return this.#output(this._cipher.update(bytesOf(data, inputEncoding)), outputEncoding);
  }

  /** @param {string} [encoding] */
  final(encoding) {
    return this.#output(this._cipher.finish(), encoding);
  }

  setAutoPadding(isPadded = true) {
    this._cipher.isPadded = Boolean(isPadded);
    return this;
  }

  /** @param {unknown} data @param {{encoding?: string}} [options] */
  setAAD(data, options) {
    this._cipher.associate(bytesOf(data, options?.encoding));
    return this;
  }

  /** @param {unknown} chunk @param {string} encoding @param {any} done */
  _transform(chunk, encoding, done) {
    settle(done, () => this.update(chunk, encoding));
  }

  /** @param {any} done */
  _flush(done) {
    settle(done, () => this.final());
  }
}

export class Cipheriv extends Ciphering {
  /** @param {any[]} args */
  constructor(...args) {
    super("encrypt", args);
  }

  getAuthTag() {
    return encoded(this._cipher.takeTag());
  }
}

export class Decipheriv extends Ciphering {
  /** @param {any[]} args */
  constructor(...args) {
    super("decrypt", args);
  }

  /** @param {unknown} tag @param {string} [encoding] */
  setAuthTag(tag, encoding) {
    this._cipher.expectTag(bytesOf(tag, encoding));
    return this;
  }
}
