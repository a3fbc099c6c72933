// Exports a table, and imports it again through streams.

import { Readable } from "node:stream";

import { parse } from "csv-parse";
import { stringify } from "csv-stringify";

import { orders } from "../data.mjs";

/** @param {number} scale */
export default async function (scale) {
  const columns = ["id", "customer", "email", "city", "placed", "note", "total"];
  const file = Readable.from(orders(200 * scale)).pipe(stringify({ header: true, columns }));
  const rows = [];
  for await (const row of file.pipe(parse({ columns: true, cast: true }))) rows.push(row);
  return rows;
}
