// Servers that the program itself uses, agents, and inheritance without classes.

const { once } = require("node:events");
const fs = require("node:fs");
const http = require("node:http");
const net = require("node:net");
const { Writable } = require("node:stream");
const util = require("node:util");

const text = async (stream) => (await stream.toArray()).join("");
const get = async (options) => text((await once(http.get(options), "response"))[0]);

/** Gives `work` the port of a new server. */
const serving = (create, work) => async () => {
  const server = create().listen(0);
  await once(server, "listening");
  try {
    return await work(server.address().port, server);
  } finally {
    server.close();
  }
};
const echo = () =>
  http.createServer((request, response) => {
    response.write(`${request.method} ${request.url} `);
    request.pipe(response);
  });

module.exports = {
  "a TCP server": serving(
    () => net.createServer((socket) => socket.pipe(socket)),
    (port) => text(net.connect(port).end("abc")),
  ),
  "a client of the unspecified address": serving(
    () => net.createServer((socket) => socket.end(socket.localAddress.replace("::ffff:", ""))),
    (port) => text(net.connect(port, "0.0.0.0")),
  ),
  "several writes before a socket is destroyed": serving(
    () =>
      net.createServer((socket) => {
        for (const part of ["a", "", "b"]) socket.write(part);
        socket.write(String(socket.writableLength));
        socket.destroy();
      }),
    (port) => text(net.connect(port)),
  ),
  "large writes before a socket is destroyed": serving(net.createServer, async (port, server) => {
    const received = text(net.connect(port));
    const [socket] = await once(server, "connection");
    const parts = [150_000, 3, 70_000].map((size, digit) => `${digit}`.repeat(size));
    const write = (part) => new Promise((done) => socket.write(part, (error) => done(!error)));
    const written = parts.map(write);
    socket.cork();
    written.push(write("corked"));
    socket.destroy();
    return [(await received) === parts.join(""), await Promise.all(written)];
  }),
  "a peer that reads only after a socket is destroyed": serving(
    net.createServer,
    async (port, server) => {
      const peer = net.connect(port);
      const [socket] = await once(server, "connection");
      const data = "0123456".repeat(100_000);
      const written = new Promise((done) => socket.write(data, (error) => done(!error)));
      const waiting = socket.writableLength;
      await once(socket.destroy(), "close");
      return [waiting, await written, (await text(peer)) === data];
    },
  ),
  "a write before a socket has connected": serving(
    () => net.createServer((socket) => socket.pipe(socket)),
    async (port) => {
      const order = [];
      const socket = net.connect(port, () => order.push(socket.bytesWritten) && socket.end("b"));
      socket.write("a", () => order.push("written"));
      socket.on("ready", () => order.push("ready"));
      return [await text(socket), order];
    },
  ),
  "a write to a socket that never connects": serving(net.createServer, async (port) => {
    const order = [];
    const socket = net.connect(port).on("error", (error) => order.push(error.message));
    socket.write("a", (error) => order.push(error.code));
    await new Promise((resolve) => socket.destroy(new Error("cause")).on("close", resolve));
    return order;
  }),
  "writes that exceed a socket's buffer": serving(
    () => net.createServer((socket) => socket.pipe(socket)),
    async (port) => {
      const socket = net.connect(port);
      await once(socket, "connect");
      const parts = [1, 70_000, 3, 2_000_000, 5].map((size, digit) => `${digit}`.repeat(size));
      const order = [];
      parts.forEach((part, index) => socket.write(part, () => order.push(index)));
      return [(await text(socket.end())) === parts.join(""), order];
    },
  ),
  "a port that is in use": serving(net.createServer, async (port) => {
    const [{ code, syscall }] = await once(net.createServer().listen(port), "error");
    return [code, syscall];
  }),
  "fetch from the program's own server": serving(echo, async (port) =>
    (await fetch(`http://127.0.0.1:${port}/a`, { method: "POST", body: "b" })).text(),
  ),
  "a request with two lengths": serving(echo, async (port) => {
    const head = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\nTransfer-Encoding: chunked";
    return (await text(net.connect(port).end(`${head}\r\n\r\n0\r\n\r\n`))).split("\r\n")[0];
  }),
  "an agent that connects by itself": serving(echo, async (port) => {
    let count = 0;
    const agent = new http.Agent({ keepAlive: true, maxSockets: 1 });
    agent.createConnection = () => (count++, net.connect(port));
    const bodies = ["/a", "/b"].map((path) => get({ host: "other.invalid", path, agent }));
    return [await Promise.all(bodies).finally(() => agent.destroy()), count];
  }),
  async "a server at a path"() {
    const socketPath = `/tmp/probe-${crypto.randomUUID()}`;
    const server = echo().listen(socketPath);
    return get({ socketPath, agent: false }).finally(() => server.close());
  },
  async "net.Server.listen"() {
    const path = `/tmp/probe-${crypto.randomUUID()}`;
    const server = net.createServer().listen(path);
    await once(server, "listening");
    return [fs.existsSync(path), server.close().listening];
  },
  "https.Server": () => require("node:https").createServer().listen(0).close().listening,
  async "a response that inherits without a class"() {
    function Recorded(request) {
      http.ServerResponse.call(this, request);
    }
    util.inherits(Recorded, http.ServerResponse);
    let written = "";
    const response = Object.assign(new Recorded({ method: "GET" }), { sendDate: false });
    response.assignSocket(new Writable({ write: (it, _, done) => done(void (written += it)) }));
    await once(response.setHeader("X-Name", "a").end("b"), "finish");
    return written;
  },
  "other classes without new": () =>
    [http.IncomingMessage, http.OutgoingMessage, http.Agent, net.Socket].map((type) => {
      const object = Object.create(type.prototype);
      type.call(object);
      return [object.constructor.name, object.listenerCount("none")];
    }),
  "an abort signal's class": () => Object.getPrototypeOf(AbortSignal.abort()).constructor.name,
};
