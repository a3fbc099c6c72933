// The module `cloudflare:node`, which passes a Worker's requests to a server of `node:http`.

import { dispatch, serving } from "../node/server.js";
import { CONTENT, take } from "../web/body.js";

/** @param {any} server or its port, or an object with its port @param {any} request */
export async function handleAsNodeRequest(server, request) {
  const port = server.address?.()?.port ?? server.port ?? server;
  if (serving?.address()?.port !== port)
    throw new Error(`no server of node:http listens on port ${port}, or it was not the first`);
  const { host, pathname, protocol, search } = new URL(request.url);
  const { method, headers } = request;
  const content = take(request);
  const chunks = content instanceof Uint8Array ? [content] : [];
  const source =
    content && "read" in content ? content : { read: async () => chunks.pop(), cancel() {} };
  /** @type {any} The Worker's own request keeps the task alive. */
  const incoming = {
    ...{
      method,
      path: pathname + search,
      scheme: protocol.slice(0, -1),
      retain() {},
      release() {},
    },
    ...{ read: () => source.read(), cancel: () => source.cancel(), number: Symbol() },
    rawHeaders: () => [...(headers.has("host") ? [] : ["host", host]), ...headers].flat(),
  };
  const reply = await dispatch(incoming);
  return Object.assign(new Response(null, reply), { [CONTENT]: reply.body });
}

/** @param {any} server or its port, or an object with its port */
export function httpServerHandler(server) {
  if (server?.listen && !server.listening) server.listen();
  return { fetch: (/** @type {Request} */ request) => handleAsNodeRequest(server, request) };
}
