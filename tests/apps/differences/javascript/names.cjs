// Prints the global names and those of each of Node's modules, one in a line.

const { builtinModules } = require("node:module");

/** Those that a program can read, except for what all objects and functions have. @param {any} value */
function namesOf(value) {
  const names = [];
  const isStandard = (it) => it === Object.prototype || it === Function.prototype;
  for (let it = value; it && !isStandard(it); it = Object.getPrototypeOf(it))
    names.push(...Object.getOwnPropertyNames(it));
  const standard = typeof value === "function" ? function () {} : {};
  return names.filter((name) => !(name in standard));
}

const lines = namesOf(globalThis);
for (const module of builtinModules.map((it) => it.replace(/^node:/, "")))
  lines.push(`node:${module}`, ...namesOf(require(`node:${module}`)).map((it) => `${module}.${it}`));
console.log([...new Set(lines)].sort().join("\n"));
