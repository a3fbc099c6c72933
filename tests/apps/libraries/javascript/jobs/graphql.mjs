// Parses, validates and executes a query for each page of a list.

import { buildSchema, graphql } from "graphql";

import { orders } from "../data.mjs";

const schema = buildSchema(`
  enum State { open paid shipped returned }
  type Item { sku: ID!, quantity: Int! }
  type Order { id: ID!, customer: String!, state: State!, total: Float!, items: [Item!]! }
  type Query { orders(skip: Int!, first: Int = 20): [Order!]! }`);
const source = `query Page($skip: Int!) { orders(skip: $skip) { id ...Details } }
  fragment Details on Order { customer state total items { sku quantity } }`;

/** @param {number} scale */
export default async function (scale) {
  const all = orders(200 * scale);
  const rootValue = {
    /** @param {{skip: number, first: number}} page */
    orders: async ({ skip, first }) => all.slice(skip, skip + first),
  };
  const pages = [];
  for (let skip = 0; skip < all.length; skip += 20)
    pages.push(await graphql({ schema, source, rootValue, variableValues: { skip } }));
  return pages;
}
