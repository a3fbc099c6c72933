// Compiles a schema for each route, as Fastify does, and validates request bodies.

import Ajv from "ajv";
import addFormats from "ajv-formats";

import { requests, STATES, times } from "../data.mjs";

/** @param {number} route */
const schema = (route) => ({
  type: "object",
  required: ["id", "email", "items"],
  properties: {
    id: { type: "integer", minimum: 1 },
    customer: { type: "string", minLength: 2, maxLength: 80 + route },
    email: { type: "string", format: "email" },
    state: { enum: STATES },
    placed: { type: "string", format: "date-time" },
    total: { type: "number", minimum: 0 },
    items: {
      type: "array",
      items: { type: "object", properties: { sku: { type: "string", pattern: "^SKU-\\d+$" } } },
    },
  },
});

/** @param {number} scale */
export default function (scale) {
  const ajv = addFormats(new Ajv({ allErrors: true }));
  const routes = times(5 * scale, (route) => ajv.compile(schema(route)));
  return requests(600 * scale).map((body, index) => {
    const validate = routes[index % routes.length];
    return validate(body) || ajv.errorsText(validate.errors);
  });
}
