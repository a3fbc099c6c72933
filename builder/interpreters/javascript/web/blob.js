// `Blob` and `File`. They keep their chunks, so that an upload is in memory only once.

import { concat, fromUtf8, isBinary, pieces, view } from "./bytes.js";

export const CHUNKS = Symbol("chunks");

export class Blob {
  /** @type {Uint8Array[]} never changed */
  [CHUNKS];
  #type;

  /** @param {Iterable<unknown>} parts @param {{type?: string}} [options] */
  constructor(parts = [], options) {
    this[CHUNKS] = [...parts].flatMap((part) => {
      if (part instanceof Blob) return part[CHUNKS];
      return isBinary(part) ? view(part).slice() : fromUtf8(`${part}`);
    });
    const type = `${options?.type ?? ""}`;
    this.#type = /[^ -~]/.test(type) ? "" : type.toLowerCase();
  }

  get type() {
    return this.#type;
  }
  get size() {
    return this[CHUNKS].reduce((sum, { length }) => sum + length, 0);
  }
  get [Symbol.toStringTag]() {
    return "Blob";
  }
  async bytes() {
    return concat(this[CHUNKS]);
  }
  async arrayBuffer() {
    return concat(this[CHUNKS]).buffer;
  }
  async text() {
    return new TextDecoder().decode(concat(this[CHUNKS]));
  }

  slice(start = 0, end = Infinity, type = "") {
    let [from, to] = [start, end].map((index) => (index < 0 ? this.size + index : index));
    const chunks = [];
    for (const chunk of this[CHUNKS]) {
      if (from < chunk.length && to > 0) chunks.push(chunk.subarray(Math.max(from, 0), to));
      from -= chunk.length;
      to -= chunk.length;
    }
    return blobOf(chunks, type);
  }

  stream() {
    return streamOfChunks(this[CHUNKS]);
  }
}

/** @param {Uint8Array[]} chunks which must not change */
export function streamOfChunks(chunks) {
  const rest = pieces(chunks);
  return new ReadableStream({
    pull(controller) {
      const { value } = rest.next();
      if (value) controller.enqueue(value.slice());
      else controller.close();
    },
  });
}

export class File extends Blob {
  #name;
  #lastModified;

  /** @param {Iterable<unknown>} parts @param {string} name @param {FilePropertyBag} [options] */
  constructor(parts, name, options) {
    super(parts, options);
    this.#name = `${name}`;
    this.#lastModified = Number(options?.lastModified ?? Date.now());
  }

  get name() {
    return this.#name;
  }
  get lastModified() {
    return this.#lastModified;
  }
  get [Symbol.toStringTag]() {
    return "File";
  }
}

/** @param {Uint8Array[]} chunks which are not copied @param {string} [type] */
export function blobOf(chunks, type) {
  const blob = new Blob([], { type });
  blob[CHUNKS] = chunks;
  return blob;
}
