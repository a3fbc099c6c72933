// Conversions between text and bytes. A loop over bytes is slow in an interpreter, so these go
// through the engine's native functions for Base64 and URIs, or through native.wat.

import native from "skep:javascript/native";

/** Large data is copied in pieces of this size, so that it is not in memory twice. */
export const CHUNK_BYTES_MAX = 64 * 1024;
/** Shorter text is not worth a call of native.wat. */
const CALL_LENGTH_MIN = 256;
/** Characters or bytes in one call, so that its memory need not grow. */
const CALL_LENGTH_MAX = 16 * 1024;
const { indexOf } = Uint8Array.prototype;

/** @param {string} text of characters up to U+00FF */
export const fromLatin1 = (text) => Uint8Array.fromBase64(btoa(text));

/** @param {Uint8Array} bytes */
export const toLatin1 = (bytes) => atob(bytes.toBase64());

/** @param {string} text */
export function fromUtf8(text) {
  text = text.toWellFormed();
  if (text.length < CALL_LENGTH_MIN) return fromLatin1(unescape(encodeURI(text)));
  const chunks = [];
  for (let at = 0, end; at < text.length; at = end) {
    end = at + CALL_LENGTH_MAX;
    // Keeps a surrogate pair together.
    if ((text.charCodeAt(end) & 0xfc00) === 0xdc00) end--;
    chunks.push(native.encode(text.slice(at, end)));
  }
  return concat(chunks);
}

/** @param {Uint8Array} bytes @param {{fatal?: boolean}} [options] @returns {string} */
export function toUtf8(bytes, options) {
  const text = bytes.length < CALL_LENGTH_MIN ? decodeShort(bytes) : decodeLong(bytes);
  if (text !== undefined) return text;
  if (options?.fatal) throw new TypeError("the data is not valid UTF-8");
  return require("std:url/encoding").utf8DecodeWithoutBOM(bytes);
}

/** @param {Uint8Array} bytes */
function decodeShort(bytes) {
  try {
    return decodeURIComponent(escape(toLatin1(bytes)));
  } catch {
    return undefined;
  }
}

/** @param {Uint8Array} bytes */
function decodeLong(bytes) {
  const parts = [];
  for (let at = 0, end; at < bytes.length; at = end) {
    end = at + CALL_LENGTH_MAX;
    // Keeps a character's bytes together.
    for (let back = 0; back < 3 && (bytes[end] & 0xc0) === 0x80; back++) end--;
    const part = native.decode(bytes.subarray(at, end));
    if (typeof part !== "string") return undefined;
    parts.push(part);
  }
  return parts.join("");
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

/** @param {Uint8Array} bytes @param {Uint8Array} wanted not empty @param {number} start */
export function search(bytes, wanted, start) {
  for (let at = start; (at = indexOf.call(bytes, wanted[0], at)) >= 0; at++) {
    let same = 1;
    while (same < wanted.length && bytes[at + same] === wanted[same]) same++;
    if (same === wanted.length) return at;
  }
  return -1;
}
