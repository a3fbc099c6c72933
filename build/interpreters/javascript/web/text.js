// `TextEncoder` and `TextDecoder`, with native speed for UTF-8.

import * as portable from "std:text-encoding";

import { concat, fromUtf8, toUtf8, view } from "./bytes.js";

/** @type {Uint8Array} */
const EMPTY = new Uint8Array();

export class TextEncoder extends portable.TextEncoder {
  encode(text = "") {
    return fromUtf8(`${text}`);
  }
}

export class TextDecoder extends portable.TextDecoder {
  #rest = EMPTY;
  #hasBegun = false;

  decode(input = EMPTY, { stream = false } = {}) {
    const { encoding, fatal, ignoreBOM } = /** @type {any} */ (this);
    if (encoding !== "utf-8") return super.decode(input, { stream });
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
