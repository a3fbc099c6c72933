import { createRequire } from "node:module";

// `cargo xtask test` installs the linter's packages below target/.
const require = createRequire(new URL("../../target/lint/", import.meta.url));
const { browser, node, serviceworker } = require("globals");

export default [
  require("@eslint/js").configs.recommended,
  { languageOptions: { globals: { ...browser, ...node, ...serviceworker } } },
];
