// Turns request bodies into decorated classes and validates them, as NestJS does.

import { plainToInstance, Type } from "class-transformer";
import rules from "class-validator";

import { requests, STATES } from "../data.mjs";
import { decorate } from "../decorate.mjs";

class Item {}
class Order {}
decorate(Item, {
  sku: [String, rules.Matches(/^SKU-\d+$/)],
  quantity: [Number, rules.IsInt(), rules.Min(1)],
});
decorate(Order, {
  customer: [String, rules.IsString(), rules.Length(2, 80)],
  email: [String, rules.IsEmail()],
  state: [String, rules.IsIn(STATES)],
  placed: [String, rules.IsISO8601()],
  total: [Number, rules.IsNumber(), rules.Min(0)],
  items: [Array, rules.ValidateNested({ each: true }), Type(() => Item)],
});

/** @param {number} scale */
export default async function (scale) {
  const results = [];
  for (const body of requests(100 * scale)) {
    const order = plainToInstance(Order, body);
    const errors = await rules.validate(order, { whitelist: true });
    results.push(errors.length > 0 ? errors.map((it) => it.constraints) : order);
  }
  return results;
}
