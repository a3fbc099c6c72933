// `node:test`: the library's runner, for the tests of one file. A failure sets the exit code.

import { createTestHarness } from "std:test/runner";
import { formatTap } from "std:test/tap";

let isFinished = true;

const harness = createTestHarness({
  /** @param {{type: string, data: any}} event */
  report(event) {
    isFinished = event.type === "test:summary";
    if (isFinished && !event.data.success) process.exitCode = 1;
    const text = formatTap(event);
    if (text) console.log(text.trimEnd());
  },
});

// The program ran out of work while a test was waiting.
process.on("beforeExit", () => {
  let isDrained = false;
  harness.drain().then(() => (isDrained = true));
  process.once("exit", () => {
    if (isDrained && isFinished) return;
    console.log("not ok - a test is still pending, but the event loop has no work left");
    process.exitCode = 1;
  });
});

// Node.js 24 lacks it.
Reflect.deleteProperty(harness.module, "getTestContext");

export default harness.module;
