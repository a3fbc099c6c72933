// Parses request bodies.

import { z } from "zod";

import { requests, STATES } from "../data.mjs";

const Order = z.object({
  id: z.number().int().positive(),
  customer: z.string().trim().min(2).max(80),
  email: z.email(),
  state: z.enum(STATES),
  placed: z.iso.datetime().transform((it) => new Date(it)),
  note: z.string().optional(),
  total: z.number().nonnegative(),
  items: z.array(z.object({ sku: z.string().regex(/^SKU-\d+$/), quantity: z.int().min(1) })),
});

/** @param {number} scale */
export default (scale) =>
  requests(600 * scale).map((body) => {
    const { data, error } = Order.safeParse(body);
    return data ?? z.flattenError(error);
  });
