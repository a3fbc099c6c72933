// `node:zlib`: the npm package, with the limit on output that Node has added since.

import library from "browserify-zlib";

import { refuse } from "../host/unsupported.js";
import { view } from "../web/bytes.js";

const zlib = { ...library, constants: library };

/** @param {any} data */
const bufferOf = (data) => Buffer.from(typeof data === "string" ? data : view(data));

/** @param {number} limit */
const tooLarge = (limit) =>
  Object.assign(new RangeError(`Cannot create a Buffer larger than ${limit} bytes`), {
    code: "ERR_BUFFER_TOO_LARGE",
  });

/** @param {string} type @param {Record<string, any>} [options] */
function open(type, options) {
  if (options?.info) refuse("zlib's option info");
  return { engine: new library[type](options), limit: options?.maxOutputLength ?? Infinity };
}

for (const type of ["Deflate", "DeflateRaw", "Gzip", "Gunzip", "Inflate", "InflateRaw", "Unzip"]) {
  const name = type[0].toLowerCase() + type.slice(1);

  /** @param {unknown} data @param {Record<string, any>} [options] */
  zlib[`${name}Sync`] = (data, options) => {
    const { engine, limit } = open(type, options);
    const write = engine._handle.writeSync.bind(engine._handle);
    let size = 0;
    // Each call fills one chunk. Its last argument and its result say how much room there was.
    engine._handle.writeSync = (/** @type {any[]} */ ...args) => {
      const left = write(...args);
      if (left && (size += args.at(-1) - left[1]) > limit) throw tooLarge(limit);
      return left;
    };
    return engine._processChunk(bufferOf(data), engine._finishFlushFlag);
  };

  /** @param {unknown} data @param {any[]} args options, which are optional, and a callback */
  zlib[name] = (data, ...args) => {
    const done = args.pop();
    const { engine, limit } = open(type, args[0]);
    /** @type {Buffer[]} */
    const chunks = [];
    let size = 0;
    engine.on("data", (/** @type {Buffer} */ chunk) => {
      if ((size += chunk.length) <= limit) return void chunks.push(chunk);
      // The library stops only after an error of its own.
      engine._hadError = true;
      engine.destroy(tooLarge(limit));
    });
    engine.once("error", done).on("end", () => done(null, Buffer.concat(chunks)));
    engine.end(bufferOf(data));
  };
}

export default zlib;
