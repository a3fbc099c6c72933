// Renders pages as Express does without its view cache, and one long list.

import ejs from "ejs";

import { orders, times } from "../data.mjs";

const PAGE = `<h1><%= title %></h1>
<table>
  <% for (const order of orders) { -%>
  <tr class="<%= order.state %>"><td><%= order.customer %></td><td><%= order.note %></td>
    <td><%= order.total.toFixed(2) %></td>
    <td><% order.items.forEach((item) => { %><li><%= item.quantity %> × <%= item.sku %></li><% }) %></td>
  </tr>
  <% } -%>
</table>`;

/** @param {number} scale */
export default function (scale) {
  const all = orders(500 * scale);
  const pages = times(25 * scale, (page) =>
    ejs.render(PAGE, { title: `Page ${page}`, orders: all.slice(page * 20, page * 20 + 20) }),
  );
  return pages.join("") + ejs.render(PAGE, { title: "All", orders: all });
}
