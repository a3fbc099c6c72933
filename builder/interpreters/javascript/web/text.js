// `TextEncoder` and `TextDecoder`, with native speed for UTF-8.

import { putUtf8 } from "skep:bytes";
import * as portable from "std:text-encoding";

import { script } from "../host/lazy.js";
import { concat, fromUtf8, toUtf8, view } from "./bytes.js";

/** @type {Uint8Array} */
const EMPTY = new Uint8Array();

export class TextEncoder extends portable.TextEncoder {
  encode(text = "") {
    return fromUtf8(`${text}`);
  }

  /** The library's loop finds where a text that does not fit ends. @param {string} text @param {Uint8Array} target */
  encodeInto(text, target) {
    const whole = `${text}`;
    const written = putUtf8(target, 0, undefined, whole);
    return written < 0 ? super.encodeInto(whole, target) : { read: whole.length, written };
  }
}

export class TextDecoder {
  #rest = EMPTY;
  #hasBegun = false;
  #fatal;
  #ignoreBOM;
  /** @type {any} The library's decoder, unless the label is the usual one. */
  #other;

  /** @param {TextDecoderOptions} [options] */
  constructor(label = "utf-8", options) {
    this.#fatal = Boolean(options?.fatal);
    this.#ignoreBOM = Boolean(options?.ignoreBOM);
    if (!/^utf-?8$/i.test(label))
      this.#other = new (script("encodings").TextDecoder)(label, options);
  }

  get encoding() {
    return this.#other?.encoding ?? "utf-8";
  }
  get fatal() {
    return this.#fatal;
  }
  get ignoreBOM() {
    return this.#ignoreBOM;
  }
  get [Symbol.toStringTag]() {
    return "TextDecoder";
  }

  decode(input = EMPTY, { stream = false } = {}) {
    if (this.#other) return this.#other.decode(input, { stream });
    const [fatal, ignoreBOM] = [this.#fatal, this.#ignoreBOM];
    const bytes = this.#rest.length > 0 ? concat([this.#rest, view(input)]) : view(input);
    const end = stream ? completeLength(bytes) : bytes.length;
    const keepsMark = ignoreBOM || this.#hasBegun;
    this.#rest = bytes.slice(end);
    this.#hasBegun = stream && (this.#hasBegun || end > 0);
    const text = toUtf8(bytes.subarray(0, end), { fatal });
    return !keepsMark && text[0] === "\ufeff" ? text.slice(1) : text;
  }
}

/** @param {Uint8Array} bytes which may end within a character */
function completeLength(bytes) {
  const back = [0xc0, 0xe0, 0xf0].findIndex((lead, back) => bytes[bytes.length - 1 - back] >= lead);
  return bytes.length - 1 - back;
}
