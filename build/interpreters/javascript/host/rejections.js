// Finds rejections that nothing handles, for which the engine has no hook. This slows promises
// down, so it covers only commands and the loading of a server.
//
// It sees promises from `new Promise` and `then`. The bundler turns the app's async functions into these.

import { hold, nextTurn } from "./timers.js";

/** @param {(error: unknown) => void} report @returns {() => void} stops watching */
export function watchRejections(report) {
  const [Native, { then }] = [Promise, Promise.prototype];
  const handled = new WeakSet();
  let isWatching = true;
  /** @param {Promise<any>} promise */
  function watch(promise) {
    then.call(promise, undefined, async (error) => {
      const release = hold();
      await nextTurn();
      if (
        isWatching &&
        !handled.has(promise) &&
        !process.emit("unhandledRejection", error, promise)
      )
        report(error);
      release();
    });
    return promise;
  }
  // With another constructor, `await` also calls `then`.
  globalThis.Promise = Native.prototype.constructor = new Proxy(Native, {
    construct: (_, args, type) =>
      isWatching && type === Promise
        ? watch(new Native(args[0]))
        : Reflect.construct(Native, args, type),
    get: (target, name) => Reflect.get(target, name),
  });
  Native.prototype.then = function (/** @type {[any, any]} */ ...args) {
    handled.add(this);
    return watch(then.apply(this, args));
  };
  return () => {
    isWatching = false;
    globalThis.Promise = Native.prototype.constructor = Native;
    Native.prototype.then = then;
  };
}
