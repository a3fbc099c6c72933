// Conversions between text and bytes. A loop over bytes is slow in an interpreter, so engine/bytes.c
// has them.

import native from "skep:bytes";

export { fromLatin1, fromUtf8, search, toLatin1, utf8Length } from "skep:bytes";

/** Large data is copied in pieces of this size, so that it is not in memory twice. */
export const CHUNK_BYTES_MAX = 64 * 1024;

/** @param {Uint8Array} bytes @param {{fatal?: boolean}} [options] @returns {string} */
export function toUtf8(bytes, options) {
  if (options?.fatal && !native.isUtf8(bytes)) throw new TypeError("the data is not valid UTF-8");
  return native.toUtf8(bytes);
}

/** @param {unknown} value @returns {value is ArrayBuffer | ArrayBufferView} */
export const isBinary = (value) => ArrayBuffer.isView(value) || value instanceof ArrayBuffer;

/** @param {ArrayBufferLike | ArrayBufferView} data @returns {Uint8Array} the same memory */
export function view(data) {
  if (ArrayBuffer.isView(data))
    return new Uint8Array(data.buffer, data.byteOffset, data.byteLength);
  if (data instanceof ArrayBuffer) return new Uint8Array(data);
  throw new TypeError(`expected an ArrayBuffer or a view of one, got ${typeof data}`);
}

/** @param {Uint8Array[]} chunks */
export function* pieces(chunks) {
  for (const chunk of chunks) {
    for (let at = 0; at < chunk.length; at += CHUNK_BYTES_MAX)
      yield chunk.subarray(at, at + CHUNK_BYTES_MAX);
  }
}

/** @param {Uint8Array[]} chunks */
export function concat(chunks) {
  if (chunks.length === 1) return new Uint8Array(chunks[0]);
  const all = new Uint8Array(chunks.reduce((sum, { length }) => sum + length, 0));
  let offset = 0;
  for (const chunk of chunks) {
    all.set(chunk, offset);
    offset += chunk.length;
  }
  return all;
}
