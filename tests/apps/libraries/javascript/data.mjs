// The jobs' inputs: a shop's orders and articles, the same in every run.

const WORDS = `order parcel invoice customer delivery warehouse payment refund discount address
  monday quickly arrives before after with the a of and small large blue green café Zürich
  naïve tools R&D chair table lamp`.split(/\s+/);
const NAMES = "Ada Björn Chloé Dmitri Émile Fatima Grace Hiro Inès O'Neil Łukasz Zoë".split(" ");
const CITIES = ["Berlin", "São Paulo", "New York", "Kraków", "Tokyo", "Nairobi", "Montréal"];
export const STATES = ["open", "paid", "shipped", "returned"];

let state = 1;
/** @param {number} limit */
function below(limit) {
  state = (state * 48271) % 2147483647;
  return state % limit;
}

/** @template T @param {T[]} list */
const pick = (list) => list[below(list.length)];

/** @template T @param {number} length @param {(index: number) => T} make */
export const times = (length, make) => Array.from({ length }, (_, index) => make(index));

/** @param {number} count */
export const words = (count) => times(count, () => pick(WORDS)).join(" ");

/** @param {number} count */
export const orders = (count) =>
  times(count, (index) => ({
    id: index + 1,
    customer: `${pick(NAMES)} ${pick(NAMES)}`,
    email: `user${below(100_000)}@example.com`,
    city: pick(CITIES),
    state: pick(STATES),
    placed: new Date(Date.UTC(2024, 0, 1) + below(60_000_000) * 1000).toISOString(),
    note: `${words(4)}, "${words(1)}" <${below(100)}>`,
    total: below(500_000) / 100,
    items: times(1 + below(3), () => ({ sku: `SKU-${below(9000)}`, quantity: 1 + below(5) })),
  }));

/** Orders as clients send them: every tenth has two mistakes. @param {number} count */
export const requests = (count) =>
  orders(count).map((it) => (it.id % 10 ? it : { ...it, email: "nobody", total: -1 }));

/** @param {number} index */
export const code = (index) => `// ${words(5)}
export async function load${index}(id, { retries = ${below(9)} } = {}) {
  const response = await fetch(\`/orders/\${id}\`, { headers: { accept: "application/json" } });
  if (!response.ok && retries > 0) return load${index}(id, { retries: retries - 1 });
  return (await response.json()).items.filter((item) => /^SKU-\\d+$/.test(item.sku));
}
`;

/** @param {number} sections */
export const markdown = (sections) =>
  times(
    sections,
    (index) => `## ${words(3)}

${words(20)} **${words(2)}** and *${words(2)}*, see [${words(2)}](https://example.com/${index}).
${words(15)} \`load${index}()\` — ${words(10)}.

- ${words(5)}
- ${words(4)}
  1. ${words(3)}

> ${words(12)}

| Name | Count |
|---|--:|
| ${words(2)} | ${below(100)} |

\`\`\`js
${code(index)}\`\`\`
`,
  ).join("\n");
