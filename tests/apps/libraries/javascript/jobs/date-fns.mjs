// Parses, shifts and formats dates.

import { addBusinessDays } from "date-fns/addBusinessDays";
import { format } from "date-fns/format";
import { formatDistance } from "date-fns/formatDistance";
import { parse } from "date-fns/parse";
import { parseISO } from "date-fns/parseISO";
import { startOfWeek } from "date-fns/startOfWeek";

import { orders } from "../data.mjs";

process.env.TZ = "Europe/Berlin";

/** @param {number} scale */
export default (scale) =>
  orders(200 * scale).map((order) => {
    const placed = parseISO(order.placed);
    const due = format(addBusinessDays(placed, 10), "dd.MM.yyyy HH:mm");
    const week = format(startOfWeek(placed), "EEEE, MMMM do yyyy xxx");
    return [week, due, formatDistance(parse(due, "dd.MM.yyyy HH:mm", placed), placed)];
  });
