// Bodies that one side gives up halfway.

const { once } = require("node:events");
const http = require("node:http");
const { setImmediate: nextTurn, setTimeout: sleep } = require("node:timers/promises");

/** Only a fault waits this long. */
const WAIT_MILLISECONDS_MAX = 30_000;

const nameOf = (error) => error.name;
const upload = (url, source) =>
  fetch(url, { method: "POST", duplex: "half", body: new ReadableStream(source) });

/** The server sends one chunk and then nothing. The probe ends when its client has left. */
const leaving = (work) => async () => {
  const server = http.createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const served = once(server, "request").then(([request, response]) => {
    if (request.resume().method === "GET") response.write("a");
    return response;
  });
  const left = served.then((response) => once(response, "close"));
  const outcome = Promise.all([work(`http://127.0.0.1:${server.address().port}`, served), left]);
  const late = sleep(WAIT_MILLISECONDS_MAX, "still waiting", { ref: false });
  return Promise.race([outcome, late]).finally(() => server.close());
};

/** Gives `work` a reader that has the first chunk, and the controller of its request. */
const reading = (work) =>
  leaving(async (url) => {
    const controller = new AbortController();
    const reader = (await fetch(url, { signal: controller.signal })).body.getReader();
    await reader.read();
    return work(reader, controller);
  });

module.exports = {
  "a body that is cancelled during a read": reading((reader) => {
    setImmediate(() => reader.cancel());
    return reader.read().then(({ done }) => done);
  }),
  "a body that is aborted during a read": reading((reader, controller) => {
    setImmediate(() => controller.abort());
    return reader.read().catch(nameOf);
  }),
  "a body that is aborted between reads": reading((reader, controller) => {
    controller.abort();
    return reader.closed.catch(nameOf);
  }),
  "an upload whose source fails": leaving((url, served) => {
    const start = (controller) => {
      controller.enqueue(Uint8Array.of(1));
      served.then(() => controller.error(new RangeError()));
    };
    return upload(url, { start }).catch(({ cause }) => cause.name);
  }),
  "a request whose server leaves": leaving((url, served) => {
    served.then((response) => response.destroy());
    // Node.js has the second code only in `fetch`.
    const isReset = ({ cause }) => ["ECONNRESET", "UND_ERR_SOCKET"].includes(cause.code);
    return fetch(url, { method: "POST" }).catch(isReset);
  }),
  "a write whose client leaves": leaving(async (url, served) => {
    const [received] = await once(http.get(url), "response");
    const response = await served;
    const write = (size) => new Promise((done) => response.write(Buffer.alloc(size), done));
    const first = write(16 << 20);
    await nextTurn();
    const second = write(1);
    received.destroy();
    return (await Promise.all([first, second])).length;
  }),
};
