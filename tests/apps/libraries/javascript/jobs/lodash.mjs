// Builds a report from JSON: copies, groups, merges and sorts it.

import _ from "lodash";

import { orders } from "../data.mjs";

/** @param {number} scale */
export default function (scale) {
  const all = JSON.parse(JSON.stringify(orders(300 * scale)));
  const edited = _.cloneDeep(all).map((it) => _.merge(it, { tags: { slug: _.kebabCase(it.note) } }));
  const returned = _.remove(edited, { state: "returned" });
  return {
    totals: _.mapValues(_.groupBy(edited, "city"), (group) => _.round(_.sumBy(group, "total"), 2)),
    largest: _.orderBy(edited, ["total", "id"], ["desc"]).map((it) => _.get(it, "tags.slug")),
    products: _.uniqBy(_.flatMap(returned, "items"), "sku").length,
    isCopied: _.isEqual(all, structuredClone(all)),
  };
}
