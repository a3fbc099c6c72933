// `structuredClone`. An object whose state it cannot reach is refused, and never becomes `{}`.

import { Blob, File } from "./blob.js";

const ERRORS = [EvalError, RangeError, ReferenceError, SyntaxError, TypeError, URIError];
/** The tags of objects that never change, or whose copies would share their memory. */
const SHARED = /^(CryptoKey|KeyObject|SharedArrayBuffer|WebAssembly\.Module)$/;
/** The tags of other objects with hidden state. */
const OPAQUE =
  /^(Intl\.|WebAssembly\.|Weak(Map|Set|Ref)$|(Promise|Symbol|FinalizationRegistry|SubtleCrypto|(Async)?Generator)$)|\bIterator\b/;
/** The global classes with hidden state. A subclass may have another tag. */
const INTERFACES = `AbortController Crypto Event EventTarget FormData Headers ReadableStream Request
  Response TextDecoder TextEncoder TransformStream URL URLSearchParams WritableStream CompressionStream
  DecompressionStream ReadableStreamDefaultReader WritableStreamDefaultWriter`.split(/\s+/);
/** @type {Record<string, any>} */
const globals = globalThis;

/** @param {string} what */
function refusal(what) {
  return new DOMException(`${what} cannot be cloned; copy its data instead`, "DataCloneError");
}

/** @param {object} target @param {string} key @param {unknown} value */
function put(target, key, value, enumerable = true) {
  Object.defineProperty(target, key, { value, enumerable, writable: true, configurable: true });
}

/** @param {Error} error */
function copyError(error) {
  if (error instanceof DOMException) return new DOMException(error.message, error.name);
  const copy = new (ERRORS.find(({ name }) => name === error.name) ?? Error)();
  if (Object.hasOwn(error, "message")) put(copy, "message", `${error.message}`, false);
  put(copy, "stack", error.stack, false);
  return copy;
}

/** @param {any} buffer */
function copyBuffer(buffer) {
  if (buffer.detached) throw refusal("a detached ArrayBuffer");
  const options = buffer.resizable ? { maxByteLength: buffer.maxByteLength } : undefined;
  const copy = new globals.ArrayBuffer(buffer.byteLength, options);
  new Uint8Array(copy).set(new Uint8Array(buffer));
  return copy;
}

/**
 * The copy of an object that has no members to clone, or else undefined.
 * @param {any} value @param {string} tag @param {Map<unknown, unknown>} copies
 */
function copyLeaf(value, tag, copies) {
  if (["Boolean", "Number", "String", "BigInt"].includes(tag)) return Object(value.valueOf());
  if (tag === "Date") return new Date(value.getTime());
  if (tag === "RegExp") return new RegExp(value.source, value.flags);
  if (tag === "ArrayBuffer") return copyBuffer(value);
  if (ArrayBuffer.isView(value)) {
    const length = "length" in value ? value.length : value.byteLength;
    return new globals[tag](clone(value.buffer, copies), value.byteOffset, length);
  }
  if (value instanceof File) return new File([value], value.name, value);
  if (value instanceof Blob) return new Blob([value], value);
  if (SHARED.test(tag)) return value;
  if (OPAQUE.test(tag)) throw refusal(`a ${tag} object`);
  const name = INTERFACES.find((it) => globals[it] && value instanceof globals[it]);
  if (name) throw refusal(`a ${name} object`);
  return undefined;
}

/** @param {any} value @param {Map<unknown, unknown>} copies @returns {any} */
function clone(value, copies) {
  if (typeof value === "function" || typeof value === "symbol") throw refusal(`a ${typeof value}`);
  if (typeof value !== "object" || value === null) return value;
  if (copies.has(value)) return copies.get(value);
  const tag = Object.prototype.toString.call(value).slice(8, -1);
  const isPlain = Array.isArray(value) || (tag === "Object" && value.constructor === Object);
  let copy = isPlain ? undefined : copyLeaf(value, tag, copies);
  if (copy) {
    copies.set(value, copy);
  } else if (tag === "Map" || value instanceof Map) {
    copies.set(value, (copy = new Map()));
    for (const [key, item] of [...value]) copy.set(clone(key, copies), clone(item, copies));
  } else if (tag === "Set" || value instanceof Set) {
    copies.set(value, (copy = new Set()));
    for (const item of [...value]) copy.add(clone(item, copies));
  } else if (tag === "Error" || value instanceof DOMException) {
    copies.set(value, (copy = copyError(value)));
    if (Object.hasOwn(value, "cause")) put(copy, "cause", clone(value.cause, copies), false);
  } else {
    copies.set(value, (copy = Array.isArray(value) ? new Array(value.length) : {}));
    for (const key of Object.keys(value))
      if (Object.hasOwn(value, key)) put(copy, key, clone(value[key], copies));
  }
  return copy;
}

/** @param {unknown} value @param {{transfer?: Iterable<any>}} [options] */
export function structuredClone(value, options) {
  const transfer = [...(options?.transfer ?? [])];
  if (transfer.some((it) => !(it instanceof ArrayBuffer) || /** @type {any} */ (it).detached))
    throw new DOMException("only an attached ArrayBuffer can be transferred", "DataCloneError");
  if (new Set(transfer).size < transfer.length)
    throw new DOMException("an ArrayBuffer can be transferred only once", "DataCloneError");
  const copy = clone(value, new Map());
  for (const buffer of transfer) buffer.transfer(0);
  return copy;
}
