// Compiles a long page, and renders a list with a mixin.

import pug from "pug";

import { orders, times, words } from "../data.mjs";

/** @param {number} scale */
export default function (scale) {
  const sections = times(15 * scale, (at) => `section#s${at}\n  h2= title\n  p ${words(20)}\n`);
  const page = pug.compile(`mixin item(it)
  li #{it.quantity} × #{it.sku}
${sections.join("")}table
  each order in orders
    tr(class=order.state data-id=order.id)
      td= order.customer
      td= order.note
      td: ul
        each it in order.items
          +item(it)
`);
  return page({ title: "Orders", orders: orders(300 * scale) });
}
