// Parses a long page, extracts and changes parts, and writes it again.

import { load } from "cheerio";

import { orders } from "../data.mjs";

/** @param {number} scale */
export default function (scale) {
  const rows = orders(80 * scale).map(
    (it) => `<tr class="order ${it.state}"><td><a href="/orders/${it.id}">${it.customer}</a>
      <td>${it.city} &amp; more<td class=total>${it.total}<td><script>track(${it.id})</script>`,
  );
  const $ = load(`<!doctype html><title>Orders</title><table>${rows.join("\n")}</table>`);
  const paid = $("tr.paid").map((_, row) => $(row).find("td.total").text());
  $("a[href^='/']").attr("rel", "nofollow");
  $("script, tr.returned").remove();
  return [paid.get(), $.html()];
}
