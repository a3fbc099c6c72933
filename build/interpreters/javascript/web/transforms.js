// The standard transform streams for text and compression.

import { view } from "./bytes.js";

export class TextDecoderStream extends TransformStream {
  /** @param {string} [label] @param {TextDecoderOptions} [options] */
  constructor(label, options) {
    const decoder = new TextDecoder(label, options);
    /** @param {string} text @param {TransformStreamDefaultController} output */
    const emit = (text, output) => void (text && output.enqueue(text));
    super({
      transform: (chunk, output) => emit(decoder.decode(chunk, { stream: true }), output),
      flush: (output) => emit(decoder.decode(), output),
    });
  }
}

export class TextEncoderStream extends TransformStream {
  constructor() {
    let surrogate = "";
    /** @param {string} text @param {TransformStreamDefaultController} output */
    const emit = (text, output) => void (text && output.enqueue(new TextEncoder().encode(text)));
    super({
      transform(chunk, output) {
        const text = surrogate + chunk;
        surrogate = /[\ud800-\udbff]/.exec(text.slice(-1))?.[0] ?? "";
        emit(surrogate ? text.slice(0, -1) : text, output);
      },
      flush: (output) => emit(surrogate, output),
    });
  }
}

/** @param {Record<string, string>} classes of `node:zlib`, by format */
const zlibStream = (classes) =>
  class extends TransformStream {
    /** @param {string} format */
    constructor(format) {
      if (!classes[format])
        throw new TypeError(`the format ${format} is not one of ${Object.keys(classes)}`);
      const zlib = new (require("browserify-zlib")[classes[format]])();
      super({
        start(output) {
          zlib.on("data", (/** @type {Buffer} */ chunk) => output.enqueue(new Uint8Array(chunk)));
          zlib.on("error", (/** @type {Error} */ error) => output.error(error));
        },
        transform: (chunk) => new Promise((done) => zlib.write(view(chunk), done)),
        flush: () => new Promise((done) => zlib.on("end", done).end()),
      });
    }
  };

export const CompressionStream = zlibStream({
  gzip: "Gzip",
  deflate: "Deflate",
  "deflate-raw": "DeflateRaw",
});
export const DecompressionStream = zlibStream({
  gzip: "Gunzip",
  deflate: "Inflate",
  "deflate-raw": "InflateRaw",
});
