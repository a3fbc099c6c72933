// The navigation, the list of problems and a long overview. `tests/tests/process/problems.rs` starts it beside a swarm with a stuck service.

import assert from "node:assert/strict";

import { inspect, launch, open, skep } from "./harness.mjs";

const browser = await launch();
const page = await open(browser, skep("ui"));

console.log("the navigation counts a problem, and the list has the cause and the command of `skep problems`");
await page.getByRole("link", { name: "Problems (1)" }).click();
const row = page.getByRole("list", { name: "Problems" }).getByRole("listitem");
const text = await row.innerText();
for (const field of ["Kind", "Object", "Cause", "Command"]) {
  assert.ok(text.includes(skep(`problems --format {{.${field}}}`)), `${field}: ${text}`);
}
await inspect(page, "problems");

console.log("a resolved problem leaves the list");
const image = skep("service ls --filter name=stuck --format {{.Image}}");
skep("service rm stuck");
await page.getByText("Nothing needs your attention.").waitFor();
await page.getByRole("link", { name: "Close" }).click();

console.log("tiles name their services, and a long list has a filter");
for (let n = 1; n <= 13; n++) skep(`service create -d --name idle${n} --constraint node.labels.absent==1 --replicas ${n === 2 ? 4 : 1} ${image}`);
await page.locator(".cell").nth(15).waitFor();
assert.ok(await page.locator(".cell").getByText("idle13").isVisible());
await page.getByLabel("Find a service or stack").fill("IDLE2");
await page.getByRole("heading", { name: "Services (1 of" }).waitFor();
assert.deepEqual((await page.locator(".cells").innerText()).split(/\s+/), ["idle2", "1", "2", "3", "4"]);

console.log("the whole bar is inside the window, from a phone to a laptop");
for (const width of [360, 800, 1280, 1366]) {
  await page.setViewportSize({ width, height: 768 });
  const edges = await page.locator(".bar :is(a, button)").evaluateAll((all) => all.map((each) => each.getBoundingClientRect().right));
  assert.ok(Math.max(...edges) <= width, `${width}: ${edges}`);
}
await browser.close();
