// Each request is a task of the component model, but all share one queue of promise jobs. A host
// call belongs to the task that happens to run when it starts. A task ends when it has no call
// left, and only the task itself can return its result or cancel its calls.

import { isCurrentTask, releaseTask, retainTask } from "skep:tasks";

// An app may replace the global one, and the engine knows only its own.
const { Promise } = globalThis;
// zone.js also replaces this method, by one that returns its own kind of promise.
const { then } = Promise.prototype;

/** Releases a task. @param {number} task @returns {Promise<void>} resolves in it */
const turnOf = (task) => new Promise((resolve) => releaseTask(task, resolve));

/** Resolves after all pending promise jobs. */
export const nextTurn = () => turnOf(retainTask());

/** Keeps the current task alive. After `wake`, from any task, `woken` resolves in this one. */
export function park() {
  const task = retainTask();
  /** @type {PromiseWithResolvers<void>} */
  const { promise: woken, resolve } = Promise.withResolvers();
  let isParked = true;
  return {
    woken,
    wake() {
      if (isParked) releaseTask(task, resolve);
      isParked = false;
    },
  };
}

/**
 * Like `then`, for a promise that another task may settle. The handlers run in the current task.
 * @template T, R
 * @param {Promise<T>} promise
 * @param {(value: T) => R} onValue @param {(error: unknown) => R} onError
 * @returns {Promise<R>}
 */
export function thenInThisTask(promise, onValue, onError) {
  const task = retainTask();
  /** @param {(outcome: any) => R} handler @param {unknown} outcome */
  const resume = (handler, outcome) => {
    if (!isCurrentTask(task)) return turnOf(task).then(() => handler(outcome));
    releaseTask(task);
    return handler(outcome);
  };
  const result = then.call(
    Promise.resolve(promise),
    (value) => resume(onValue, value),
    (error) => resume(onError, error),
  );
  return /** @type {Promise<R>} */ (result);
}
