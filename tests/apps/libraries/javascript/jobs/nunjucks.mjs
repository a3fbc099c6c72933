// Compiles a long page, and renders a list with a macro and filters.

import nunjucks from "nunjucks";

import { orders, times, words } from "../data.mjs";

/** @param {number} scale */
export default function (scale) {
  const sections = times(20 * scale, () => `{% if title %}<p>{{ title }} ${words(20)}{% endif %}\n`);
  const page = `{% macro item(it) %}<li>{{ it.quantity }} × {{ it.sku | lower }}</li>{% endmacro %}
    ${sections.join("")}{% for order in orders %}
    <tr class="{{ loop.index % 2 }}"><td>{{ order.customer | title }}</td>
    <td>{{ order.note | truncate(30) }}</td><td>{{ order.total | round(1) }}</td>
    <td>{% for it in order.items %}{{ item(it) }}{% endfor %}</td></tr>{% endfor %}`;
  const environment = new nunjucks.Environment([], { autoescape: true });
  return environment.renderString(page, { title: "Orders", orders: orders(300 * scale) });
}
