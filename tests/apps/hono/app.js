// Responds with a route parameter.
import { Hono } from "hono";

const app = new Hono();
app.get("/:name", greet);

/**
 * @param {import("hono").Context} context
 * @returns {Response}
 */
function greet(context) {
  return context.json({ name: context.req.param("name") });
}

addEventListener("fetch", (event) => {
  const fetchEvent = /** @type {FetchEvent} */ (event);
  fetchEvent.respondWith(app.fetch(fetchEvent.request));
});
