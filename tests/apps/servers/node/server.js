// A chat server that keeps its state in memory. asgi/app.py has the same routes.

import http from "node:http";
import { finished, Readable } from "node:stream";

import { WebSocketServer } from "ws";

let count = 0;
let ending;
let history;
let job;
const leaked = [];
setTimeout(() => console.log("timer ran"), 100).unref();

// As OpenTelemetry does.
const { emit } = http.Server.prototype;
http.Server.prototype.emit = function (event, ...args) {
  if (event === "request") args[0].isTraced = true;
  return emit.call(this, event, ...args);
};

/** What a request that nothing reads looks like after its response. Only one path listens in time. */
async function watch(request, response) {
  const events = [];
  response.on("finish", () => events.push("finish"));
  await new Promise((resolve) => response.on("close", resolve));
  if (request.url.endsWith("watched")) request.on("close", () => events.push("close"));
  await new Promise(setImmediate);
  request.on("close", () => events.push("late"));
  await new Promise((resolve) => finished(request, resolve));
  const { aborted, closed, complete, destroyed, readable } = request;
  return [...events, aborted, closed, complete, destroyed, readable].join();
}

const server = http.createServer(async (request, response) => {
  if (!request.isTraced) throw new Error("the request has bypassed `emit`");
  switch (request.url) {
    case "/count":
      for (const end = Date.now() + 20; Date.now() < end; );
      return response.end(String(++count));
    case "/begin-job": {
      const step = () => (job = setImmediate(step));
      step();
      return response.end("begun");
    }
    case "/end-job":
      clearImmediate(job);
      return response.end("ended");
    case "/wait":
      console.log("waiting");
      return response.on("close", () => console.log("client left"));
    case "/slow":
      console.log("slow began");
      await new Promise((resolve) => setTimeout(resolve, 1500));
      console.log("slow ended");
      return response.end("slow");
    case "/throw":
      throw new Error("on purpose");
    case "/throw-later":
      return request.resume().on("end", () => JSON.parse("{"));
    case "/echo":
      response.write(`${request.headers.host}: `);
      return request.pipe(response);
    case "/parts":
      ending = new Promise((resolve) => request.on("end", () => resolve("ended")).on("close", resolve));
      return response.write("a", () => response.write("b", () => setTimeout(() => response.end(), 20)));
    case "/ending":
      return response.end(await ending);
    case "/unread":
    case "/unread-watched":
      history = watch(request, response);
      return response.end("unread");
    case "/history":
      return response.end(await history);
    case "/copied": {
      const copy = Object.assign(Object.create(Object.getPrototypeOf(request)), request);
      request.setEncoding("hex");
      return response.end(`${copy.readableEncoding},${request.readableEncoding}`);
    }
    case "/unread-restarted":
      Readable.call(request);
      history = watch(request, response);
      return response.end("unread");
    case "/own-destroy":
      history = new Promise((resolve) => (request._destroy = (_, done) => done(resolve("destroyed"))));
      return response.end("unread");
    case "/foreign-then": {
      // As with zone.js, `then` returns another kind of promise.
      const { then } = Promise.prototype;
      Promise.prototype.then = function (...handlers) {
        return { then: then.bind(then.apply(this, handlers)) };
      };
      await null;
      Promise.prototype.then = then;
      return response.end("sent");
    }
    case "/late-status":
      response.writeHead(201).statusCode = 500;
      return response.end();
    case "/own-late-status":
      return response.end(String((await fetch("http://localhost:3000/late-status")).status));
    case "/own":
      return response.end(await (await fetch("http://localhost:3000/echo")).text());
    case "/huge":
      return response.end(String(new Uint8Array(1 << 30).length));
    case "/leak":
      for (;;) leaked.push(new Uint8Array(1 << 20));
    case "/destroy":
      return request.destroy();
    case "/spin":
      for (;;);
    default:
      return response.end(String(count));
  }
});

const chat = new WebSocketServer({ server, path: "/chat" });
chat.on("connection", (socket, request) => {
  socket.send(request.socket.encrypted ? "wss" : "ws");
  socket.on("message", (data, binary) => {
    for (const client of chat.clients) client.send(data, { binary });
  });
  socket.on("close", (code) => console.log(`closed with ${code}`));
  socket.on("error", () => {});
});

process.on("SIGTERM", () => server.close(() => console.log(`shutdown with ${count}`)));
server.listen(3000);
