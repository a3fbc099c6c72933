/**
 * Handles one HTTP request.
 * @param {Request} request
 * @returns {Promise<Response>}
 */
async function handle(request) {
  console.log(`request for ${new URL(request.url).pathname}`);
  return new Response("Hello from JavaScript\n");
}

addEventListener("fetch", (event) => {
  const fetchEvent = /** @type {FetchEvent} */ (event);
  fetchEvent.respondWith(handle(fetchEvent.request));
});
