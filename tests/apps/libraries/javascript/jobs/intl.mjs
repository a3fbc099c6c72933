// Sorts a report by name, and formats its prices, numbers and dates.

import { orders } from "../data.mjs";

/** @param {number} scale */
export default function (scale) {
  const price = new Intl.NumberFormat("de-DE", { style: "currency", currency: "EUR" });
  const day = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium", timeZone: "Europe/London" });
  return orders(500 * scale)
    .sort((a, b) => a.customer.localeCompare(b.customer, "en"))
    .map(({ id, customer, total, placed }) => [
      id.toLocaleString("en-US"),
      customer,
      price.format(total),
      day.format(new Date(placed)),
    ]);
}
