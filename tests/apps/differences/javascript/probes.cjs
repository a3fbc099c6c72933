// Prints a line for each probe: its name, its outcome and an error's message, between tabs.
// tests/tests/process/differences.rs compares the outcomes on Node.js and on Skep.

const util = require("node:util");

const order = [];
Promise.resolve().then(() => order.push("promise"));
process.nextTick(() => order.push("tick"));

const probes = {
  "process.nextTick in a script": () => order,
  ...require("./bodies.cjs"),
  ...require("./builtins.cjs"),
  ...require("./compression.cjs"),
  ...require("./crypto.cjs"),
  ...require("./engine.cjs"),
  ...require("./language.cjs"),
  ...require("./modules.cjs"),
  ...require("./network.cjs"),
  ...require("./shortcuts.cjs"),
  ...require("./system.cjs"),
  ...require("./usage.cjs"),
  ...require("./wasm.cjs"),
  ...require("./watches.cjs"),
};

const show = (value) =>
  util.inspect(value, { depth: 6, breakLength: Infinity, compact: true }).replaceAll("\n", " ");

async function main() {
  for (const [name, probe] of Object.entries(probes)) {
    // Each starts from the event loop.
    const outcome = new Promise((resolve, reject) =>
      setImmediate(() => {
        try {
          resolve(probe());
        } catch (error) {
          reject(error);
        }
      }),
    );
    const failed = (error) => `throws ${error.name} ${error.code ?? ""}\t${show(error.message)}`;
    console.log(`${name}\t${await outcome.then(show, failed)}`);
  }
}

main().then(() => process.exit());
