// Compiles a long page, and renders a list with a partial and a helper.

import Handlebars from "handlebars";

import { orders, times, words } from "../data.mjs";

/** @param {number} scale */
export default function (scale) {
  Handlebars.registerHelper("money", (/** @type {number} */ value) => value.toFixed(2));
  Handlebars.registerPartial("item", "<li>{{quantity}} × {{sku}}</li>");
  const sections = times(20 * scale, () => `{{#if title}}<p>{{title}}: ${words(20)}</p>{{/if}}\n`);
  const page = Handlebars.compile(`${sections.join("")}<table>{{#each orders}}
    <tr class="{{state}}"><td>{{customer}}</td><td>{{note}}</td><td>{{money total}}</td>
    <td><ul>{{#each items}}{{> item}}{{/each}}</ul></td></tr>{{/each}}</table>`);
  return page({ title: "Orders", orders: orders(300 * scale) });
}
