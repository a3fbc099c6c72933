// Renders a page of components on the server.

import { orders } from "../data.mjs";

// React chooses its build as it loads.
process.env.NODE_ENV = "production";
const { createContext, createElement: h, useContext, useMemo } = (await import("react")).default;
const { renderToString } = (await import("react-dom/server")).default;

const Currency = createContext("USD");

/** @param {{order: ReturnType<typeof orders>[0]}} props */
function Row({ order }) {
  const count = useMemo(() => order.items.reduce((sum, it) => sum + it.quantity, 0), [order]);
  return h(
    "tr",
    { className: order.state, style: { fontWeight: count > 5 ? 700 : 400 } },
    h("td", null, h("a", { href: `/orders/${order.id}` }, order.customer)),
    h("td", { title: order.note }, order.total.toFixed(2), useContext(Currency)),
    h("td", null, ...order.items.map((it) => h("span", null, it.sku))),
  );
}

/** @param {number} scale */
export default function (scale) {
  const rows = orders(400 * scale).map((order) => h(Row, { key: order.id, order }));
  return renderToString(h(Currency, { value: "EUR" }, h("table", null, h("tbody", null, rows))));
}
