// Streams an export through gzip and back, and compresses responses with gzip and Brotli.
// Libraries differ in the compressed bytes, so the result is what comes back.

import { Readable } from "node:stream";
import { text } from "node:stream/consumers";
import zlib from "node:zlib";

import { orders, times } from "../data.mjs";

/** The quality that Express's middleware uses. */
const BROTLI = { params: { [zlib.constants.BROTLI_PARAM_QUALITY]: 4 } };

/** @param {number} scale */
export default async function (scale) {
  const lines = orders(500 * scale).map((order) => `${JSON.stringify(order)}\n`);
  const all = await text(Readable.from(lines).pipe(zlib.createGzip()).pipe(zlib.createGunzip()));
  const pages = times(10 * scale, (page) => {
    const body = lines.slice(page * 50, page * 50 + 50).join("");
    const first = zlib.gunzipSync(zlib.gzipSync(body));
    return first.equals(zlib.brotliDecompressSync(zlib.brotliCompressSync(body, BROTLI)));
  });
  return all + pages.join();
}
