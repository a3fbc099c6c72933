// PUT /NAME stores the body as a blob, and GET /NAME returns it. The bytes never enter JavaScript.

import blobstore from "wasi:blobstore/blobstore@0.2.0-draft";
import blobs from "wasi:blobstore/types@0.2.0-draft";
import http from "wasi:http/types@0.2.0";

/** @typedef {any} Resource A resource of wit/world.wit. */

const PIECE_BYTES = 65536n;
const LAST_BYTE = 2n ** 64n - 1n;

/**
 * Copies a stream to its end, and closes both.
 * @param {Resource} input
 * @param {Resource} output
 */
function copy(input, output) {
  try {
    for (;;) output.blockingSplice(input, PIECE_BYTES);
  } catch (/** @type {any} */ error) {
    if (error.payload?.tag !== "closed") throw error;
  }
  output.blockingFlush();
  input[Symbol.dispose]();
  output[Symbol.dispose]();
}

/**
 * @param {Resource} out
 * @param {number} status
 * @param {Resource} [content]
 */
function respond(out, status, content) {
  const response = new http.OutgoingResponse(new http.Fields());
  response.setStatusCode(status);
  const body = response.body();
  http.ResponseOutparam.set(out, { tag: "ok", val: response });
  if (content) copy(content, body.write());
  http.OutgoingBody.finish(body, null);
}

export const incomingHandler = {
  /**
   * @param {Resource} request
   * @param {Resource} out
   */
  handle(request, out) {
    const name = /^\/(\w[\w.-]{0,99})$/.exec(request.pathWithQuery())?.[1];
    if (!name) return respond(out, 404);
    const container = blobstore.createContainer("uploads");
    switch (request.method().tag) {
      case "put": {
        const [body, value] = [request.consume(), blobs.OutgoingValue.newOutgoingValue()];
        container.writeData(name, value);
        copy(body.stream(), value.outgoingValueWriteBody());
        blobs.OutgoingValue.finish(value);
        return respond(out, 201);
      }
      case "get": {
        if (!container.hasObject(name)) return respond(out, 404);
        const value = container.getData(name, 0n, LAST_BYTE);
        return respond(out, 200, blobs.IncomingValue.incomingValueConsumeAsync(value));
      }
      default:
        return respond(out, 405);
    }
  },
};
