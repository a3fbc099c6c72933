// The component's exports. The top level runs before the snapshot; the app loads after it.

import "./globals.js";

import { adaptWorker, isWorker, runScheduled } from "./cloudflare/worker.js";
import { captureAll, withCaptured } from "./host/context.js";
import { IncomingRequest, respond, useShortCalls } from "./host/http.js";
import { becomeProcess, exitWhenIdle, watchStop } from "./host/life.js";
import { declareFrames } from "./host/profile.js";
import { logRejection, throwRejection, watchRejections } from "./host/rejections.js";
import { env } from "./host/skep.js";
import { thenInThisTask } from "./host/tasks.js";
import { runTicks } from "./host/ticks.js";
import { catchUp, hold, idle, nextTurn } from "./host/timers.js";
import { settings } from "./loader/image.js";
import { startCommand, startServer } from "./loader/program.js";
import { task } from "./node/listener.js";
import { isFromShell, startProcess } from "./node/process.js";
import { awaitsClients, dispatch, listening, Server, serving, stopServing } from "./node/server.js";
import { fromUtf8 } from "./web/bytes.js";
import { replyOf, Request } from "./web/fetch.js";

/** @import { Reply } from "./host/http.js" */
/** @typedef {(request: IncomingRequest) => Reply | Promise<Reply>} App */

/** @type {App | undefined} */
let app;
/** @type {Promise<App> | undefined} */
let loading;
/** @type {unknown} Each request starts from this, so that its `enterWith` reaches no other. */
let initialContext;

/** The runtime asks for it first, so that a task runs only once its app has loaded. */
const LOAD_PATH = "/.well-known/skep/load";

// Instances share what is in the snapshot. These modules open no file as they load.
require("./node/http.js");
require("std:fs/callbacks");
require("std:fs/core");
require("std:fs/promises");
require("std:wasi-filesystem");

function passThroughOnException() {}

/**
 * The third argument of a fetch handler.
 * @param {IncomingRequest} request
 */
const contextOf = (request) => ({
  /** @param {unknown} work */
  waitUntil(work) {
    request.retain();
    Promise.resolve(work)
      .catch(console.error)
      .then(hold())
      .then(() => request.release());
  },
  passThroughOnException,
});

/** @returns {Promise<App>} */
async function loadApp() {
  if (declareFrames()) useShortCalls();
  const words = startProcess().slice(1);
  const { promise, resolve, reject } = Promise.withResolvers();
  watchRejections(reject);
  adapt(isFromShell ? words : []).then(resolve, reject);
  return promise.then((loaded) => {
    watchRejections(loaded === dispatch ? throwRejection : logRejection);
    return loaded;
  });
}

/** @param {string[]} words from the entry script @returns {Promise<App>} */
async function adapt(words) {
  const exported = await startServer(words);
  await nextTurn();
  const main = exported.default ?? exported;
  const worker = isWorker(main) && adaptWorker(main);
  if (worker || (typeof main.fetch === "function" && !serving?.listening)) {
    // A Worker's server of node:http gets its requests from the Worker.
    serving?.unref();
    /** @type {(request: unknown, context: unknown) => any} */
    const handle = worker || ((given, context) => main.fetch(given, env, context));
    return (request) => {
      const response = handle(new Request(request), contextOf(request));
      return response?.then ? response.then(replyOf) : replyOf(response);
    };
  }
  const unstarted = typeof main === "function" ? new Server(main) : main;
  const server = (await Promise.race([listening(), idle()])) ?? unstarted;
  if (server instanceof Server) {
    if (!serving?.listening) server.listen();
    if (!becomeProcess(stopServing)) serving?.unref();
    return dispatch;
  }
  throw `${settings().entry} does not serve HTTP: add \`export default { fetch }\`, call \`listen\` on a server of node:http, or give the service a \`command\``;
}

/** @param {unknown} error @returns {never} */
function fail(error) {
  console.error(error);
  process.exit(1);
}

/** @param {IncomingRequest} request @param {any} error */
function respondToError(request, error) {
  console.error(
    "%s failed:",
    isLoad(request) ? "Loading" : `${request.method} ${request.path.split("?")[0]}`,
    error,
  );
  const text = isLoad(request)
    ? `${error?.stack || error}`.split(/\n */, 2).join(" ")
    : "Internal Server Error\n";
  return respond(request, {
    status: 500,
    headers: [["content-type", "text/plain"]],
    body: fromUtf8(text),
  });
}

/** @param {IncomingRequest} request */
const isLoad = (request) => request.number === 0 && request.path === LOAD_PATH;

/** @param {IncomingRequest} request @param {Promise<Reply>} pending */
function respondLater(request, pending) {
  const release = hold();
  /** @param {Reply} reply */
  const send = (reply) => {
    try {
      return respond(request, reply);
    } catch (error) {
      return respondToError(request, error);
    } finally {
      release();
    }
  };
  return thenInThisTask(pending, send, (error) => (release(), respondToError(request, error)));
}

/** @param {App} loaded @param {IncomingRequest} request */
function serve(loaded, request) {
  try {
    catchUp();
    const reply = withCaptured((initialContext ??= captureAll()), () => loaded(request));
    runTicks();
    return "then" in reply ? respondLater(request, reply) : respond(request, reply);
  } catch (error) {
    return respondToError(request, error);
  }
}

/** @param {IncomingRequest} request */
function loadAndServe(request) {
  /** @param {App} loaded */
  const proceed = (loaded) => {
    app = loaded;
    if (!isLoad(request)) return serve(loaded, request);
    return respond(request, { status: 204, headers: [], body: null });
  };
  loading ??= loadApp();
  return thenInThisTask(loading, proceed, (error) => respondToError(request, error));
}

export const handler = {
  /** @param {unknown} message */
  handle(message) {
    const request = new IncomingRequest(message);
    return app ? serve(app, request) : loadAndServe(request);
  },
};

async function runCommand() {
  declareFrames();
  const words = startProcess().slice(1);
  const shown = words.slice(0, 3).join(" ");
  const isScheduled = words[0] === "scheduled" && settings().worker;
  task.isCommand = !isScheduled;
  task.isCompanion = process.env.SKEP_COMPANION === "1";
  watchRejections(throwRejection);
  // Like a container's first process, a command without a listener has its grace period to finish.
  watchStop(() => (isFromShell || task.isCompanion) && process.exit(143));
  if (isScheduled) {
    await runScheduled((await startServer()).default, words[1]);
    serving?.unref();
  } else {
    // A listener for `uncaughtException` also gets the error of the program's first file.
    await startCommand(words).catch(reportError);
  }
  await exitWhenIdle(() => {
    if (awaitsClients()) fail(`${shown} is a server; remove the service's \`command\` to serve it`);
  });
}

export const run = { run: () => thenInThisTask(runCommand(), () => ({ tag: "ok" }), fail) };
