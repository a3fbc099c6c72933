// Writes a feed, validates it and reads it again.

import { XMLBuilder, XMLParser, XMLValidator } from "fast-xml-parser";

import { orders } from "../data.mjs";

/** @param {number} scale */
export default function (scale) {
  const options = { ignoreAttributes: false, format: true };
  const order = orders(80 * scale).map(({ id, ...rest }) => ({ "@_id": id, ...rest }));
  const text = new XMLBuilder(options).build({ orders: { order } });
  const parser = new XMLParser({ ...options, processEntities: false });
  return [text, XMLValidator.validate(text), parser.parse(text)];
}
