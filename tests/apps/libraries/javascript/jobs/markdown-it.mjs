// Renders one long document, with links and typographic quotes.

import MarkdownIt from "markdown-it";

import { markdown } from "../data.mjs";

/** @param {number} scale */
export default (scale) =>
  new MarkdownIt({ linkify: true, typographer: true }).render(markdown(40 * scale));
