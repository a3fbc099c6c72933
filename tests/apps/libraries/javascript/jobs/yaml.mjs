// Writes one long document, and reads it again.

import { dump, load } from "js-yaml";

import { orders } from "../data.mjs";

/** @param {number} scale */
export default function (scale) {
  const text = dump({ orders: orders(120 * scale) });
  return [text, load(text)];
}
