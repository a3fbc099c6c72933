// `node:events`: the npm package, which streams also use, with what Node has added since.

import Library from "node:events";
import { completeEvents } from "std:events";
import * as added from "unenv/node/events";

import { abortError } from "../host/timers.js";
import { refusals } from "../host/unsupported.js";

const captureRejectionSymbol = Symbol.for("nodejs.rejection");
const errorMonitor = Symbol("events.errorMonitor");
const { prototype } = Library;
const { emit } = prototype;
const { addAbortListener, getEventListeners } = added;

/** For an aborted signal, unenv throws an error without a name. @param {AbortSignal} [signal] */
const rethrow = (signal) => (/** @type {any} */ error) => {
  throw signal?.aborted && error?.message === "" ? abortError(signal) : error;
};

/** @param {unknown} emitter @param {unknown} name @param {{signal?: AbortSignal}} [options] */
function once(emitter, name, options) {
  const event = added.once(emitter, name, options);
  return options?.signal ? event.catch(rethrow(options.signal)) : event;
}

/** @param {unknown} emitter @param {unknown} name @param {{signal?: AbortSignal}} [options] */
function on(emitter, name, options) {
  if (options?.signal?.aborted) throw abortError(options.signal);
  const events = added.on(emitter, name, options);
  const next = events.next.bind(events);
  return Object.assign(events, { next: () => next().catch(rethrow(options?.signal)) });
}

/** @this {any} @param {string | symbol} name @param {unknown[]} args */
function emitAndCapture(name, ...args) {
  const listeners = this.rawListeners(name);
  if (name === "error" || listeners.length === 0) return prototype.emit.call(this, name, ...args);
  /** @param {unknown} error */
  const report = (error) =>
    this[captureRejectionSymbol]
      ? this[captureRejectionSymbol](error, name, ...args)
      : this.emit("error", error);
  for (const listener of listeners)
    listener.apply(this, args)?.then?.(undefined, process.nextTick.bind(process, report));
  return true;
}

/** @this {any} @param {string | symbol} name @param {unknown[]} args */
function emitAndMonitor(name, ...args) {
  if (name === "error") emit.call(this, errorMonitor, ...args);
  return emit.call(this, name, ...args);
}

/** @this {any} @param {{captureRejections?: boolean}} [options] */
function EventEmitter(options) {
  Reflect.apply(Library, this, []);
  if (options?.captureRejections ?? Reflect.get(EventEmitter, "captureRejections"))
    this.emit = emitAndCapture;
}

Object.defineProperties(EventEmitter, {
  ...Object.getOwnPropertyDescriptors(/** @type {object} */ (Library)),
  errorMonitor: {
    enumerable: true,
    // Only a program that asks for it pays for it in each `emit`.
    get() {
      if (prototype.emit === emit) prototype.emit = emitAndMonitor;
      return errorMonitor;
    },
  },
});
prototype.constructor = EventEmitter;

export default Object.assign(EventEmitter, {
  ...{ EventEmitter, addAbortListener, getEventListeners, on, once },
  ...{ captureRejectionSymbol, captureRejections: false },
  ...completeEvents({ EventEmitter, getEventListeners }),
  ...refusals("events", ["EventEmitterAsyncResource"]),
});
