// Runs one `.any.js` file of the Web Platform Tests with their own harness: `node wpt.cjs ROOT FILE`.

const fs = require("node:fs");
const path = require("node:path");
const vm = require("node:vm");

const [root, file] = process.argv.slice(2);
const locate = (name) => (name.startsWith("/") ? root + name : path.join(path.dirname(file), name));
const run = (name) => vm.runInThisContext(fs.readFileSync(name, "utf8"), { filename: name });

const { fetch } = globalThis;
Object.assign(globalThis, {
  self: globalThis,
  GLOBAL: { isWindow: () => false, isWorker: () => false, isShadowRealm: () => false },
  location: new URL("http://localhost/"),
  // Tests load their data by relative URLs.
  fetch: async (input, init) =>
    typeof input === "string" && !URL.canParse(input)
      ? new Response(fs.readFileSync(locate(input)))
      : fetch(input, init),
});
// A browser reports these to the console, and continues.
process.on("unhandledRejection", () => {});

run(`${root}/resources/testharness.js`);
const tests = new Set();
let isComplete = false;
globalThis.add_test_state_callback((test) => tests.add(test));
globalThis.add_completion_callback((_, harness) => {
  isComplete = harness.status === harness.OK;
  process.exit();
});
process.on("exit", () => {
  const failed = [...tests].filter((test) => test.status !== test.PASS);
  console.log(`subtests: ${tests.size - failed.length} of ${tests.size}`);
  for (const { name, message } of failed.slice(0, 20)) console.log(`${name}: ${message}`);
  process.exitCode = isComplete && tests.size > 0 && failed.length === 0 ? 0 : 1;
  if (process.exitCode === 0) return;
  const escape = (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`;
  for (const { name } of [...tests].filter((test) => test.status === test.PASS))
    console.log(`passed: ${JSON.stringify(name).replace(/[^ -~]/g, escape)}`);
});

for (const [, name] of fs.readFileSync(file, "utf8").matchAll(/^\/\/ META: script=(.+)$/gm))
  run(locate(name));
run(file);
