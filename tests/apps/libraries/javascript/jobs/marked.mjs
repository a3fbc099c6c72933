// Renders one long document.

import { marked } from "marked";

import { markdown } from "../data.mjs";

/** @param {number} scale */
export default (scale) => marked.parse(markdown(40 * scale));
