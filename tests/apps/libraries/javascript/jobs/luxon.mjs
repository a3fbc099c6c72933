// Shows times in the zones and languages of users. This library takes both from `Intl`.

import { DateTime } from "luxon";

import { orders } from "../data.mjs";

const USERS = [
  { zone: "Europe/Berlin", locale: "de" },
  { zone: "America/New_York", locale: "en-US" },
  { zone: "Asia/Tokyo", locale: "ja" },
];

/** @param {number} scale */
export default (scale) =>
  orders(100 * scale).map((order, index) => {
    const placed = DateTime.fromISO(order.placed, USERS[index % USERS.length]);
    const due = placed.plus({ months: 1 }).endOf("day");
    const left = due.diff(placed, ["days", "hours"]).toISO();
    return [placed.toLocaleString(DateTime.DATE_FULL), due.toFormat("ccc d LLL HH:mm ZZ"), left];
  });
