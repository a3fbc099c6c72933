// Highlights one long source file.

import hljs from "highlight.js/lib/core";
import javascript from "highlight.js/lib/languages/javascript";

import { code, times } from "../data.mjs";

hljs.registerLanguage("javascript", javascript);

/** @param {number} scale */
export default (scale) =>
  hljs.highlight(times(40 * scale, code).join("\n"), { language: "javascript" }).value;
