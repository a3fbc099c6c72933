// The navigation, problems, a long overview, the table and the pages' addresses.
// `tests/tests/process/problems.rs` starts it beside a swarm with a stuck service.

import assert from "node:assert/strict";

import { inspect, launch, navigate, open, openTab, skep, until } from "./harness.mjs";

const browser = await launch();
const page = await open(browser, skep("ui"));

console.log("the navigation counts a problem, and the list has the cause and the command of `skep problems`");
await page.getByRole("link", { name: "Problems 1" }).click();
const row = page.getByRole("table", { name: "Problems" }).locator("tbody tr");
const text = await row.innerText();
for (const field of ["Kind", "Object", "Cause", "Command"]) {
  assert.ok(text.includes(skep(`problems --format {{.${field}}}`)), `${field}: ${text}`);
}
await inspect(page, "problems");

console.log("a resolved problem leaves the list");
const image = skep("service ls --filter name=stuck --format {{.Image}}");
skep("service rm stuck");
await page.getByText("Nothing needs your attention.").waitFor();
await navigate(page, "Overview");

console.log("tiles name their services, and a long list has a filter");
for (let n = 1; n <= 13; n++) skep(`service create -d --name idle${n} --constraint node.labels.absent==1 --replicas ${n === 2 ? 4 : 1} ${image}`);
await page.locator(".cell").nth(15).waitFor();
assert.ok(await page.locator(".cell").getByText("idle13").isVisible());
await page.getByLabel("Find a service or stack").fill("IDLE2");
await page.getByRole("heading", { name: "Services (1 of" }).waitFor();
assert.deepEqual((await page.locator(".cells").innerText()).split(/\s+/), ["idle2", "1", "2", "3", "4"]);

console.log("a table filters, sorts and pages by keyboard");
skep("service scale -d idle3=60");
await navigate(page, "Tasks");
const filter = page.getByLabel("Filter tasks");
const names = () => page.locator("tbody td:first-child").allTextContents();
await filter.fill("pending IDLE3.");
await page.getByText("1–50 of 60").waitFor();
assert.deepEqual((await names()).slice(8, 11), ["idle3.9", "idle3.10", "idle3.11"]);
await page.getByRole("button", { name: "Name" }).press("Enter");
await page.locator("th[aria-sort=descending]", { hasText: "Name" }).waitFor();
await page.getByRole("button", { name: "Next page" }).press("Enter");
await until(names, /^idle3.10,.*,idle3.1$/);
await inspect(page, "tasks");

console.log("its state and the focus outlive Back and a live update");
const followed = page.getByRole("link", { name: "idle3.4", exact: true });
await followed.press("Enter");
await page.locator("h1:focus", { hasText: "idle3.4" }).waitFor();
await inspect(page, "task");
await page.goBack();
await page.getByText("51–60 of 60").waitFor();
skep("service scale -d idle3=62");
await page.getByText("51–62 of 62").waitFor();
await followed.and(page.locator(":focus")).waitFor();
assert.equal(await filter.inputValue(), "pending IDLE3.");

console.log("each page has an address, and fits a phone");
const options = "--label com.docker.stack.namespace=site --label skep.egress=api.example.com:443 --update-monitor 0s";
skep(`service create --name site_meter --mode global ${options} ${image}`);
const node = `node/${skep("node ls -q")}`;
await page.setViewportSize({ width: 390, height: 844 });
for (const [address, text] of [
  ["services", "site_meter"], ["stacks", "site"], ["service/site_meter/usage", "The sum of all tasks"],
  ["service/site_meter/settings", "api.example.com:443"], ["nowhere", "There is no such page"], [node, "Global services"],
]) {
  await page.goto(page.url().replace(/#.*/, `#/${address}`));
  await page.getByRole("main").getByText(text).first().waitFor();
  await inspect(page, `phone-${address === node ? "node" : address.split("/").at(-1)}`);
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 390, address);
}

console.log("a pinned node says why an update waits");
await page.getByRole("button", { name: "Pin" }).click();
await page.getByRole("dialog").getByRole("button", { name: "Pin" }).click();
await page.getByRole("button", { name: "Unpin" }).waitFor();
await navigate(page, "Nodes");
await page.getByRole("cell", { name: "held by its pin" }).waitFor();
await page.getByRole("button", { name: "All columns" }).click();
await page.getByRole("cell", { name: "pinned", exact: true }).waitFor();
await inspect(page, "phone-nodes");
assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 390);

console.log("sizes are rounded, and a name in a command stays one word");
const words = await page.evaluate(async () => {
  const { bytes, share, quoted } = await import("/words.js");
  return [share(10_380_902, 256 << 20), share(40_960, 256 << 20), bytes((1 << 20) - 1), quoted("pi-7"), quoted("a'; b")];
});
assert.deepEqual(words, ["9.9 of 256 MiB", "40 KiB of 256 MiB", "1 MiB", "pi-7", "'a'\\''; b'"]);

console.log("a log has the only scrollbar, also after a reload");
await page.goto(page.url().replace(/#.*/, "#/service/site_meter"));
await openTab(page, "Logs");
await page.reload();
await page.getByRole("log").waitFor();
assert.equal(await page.evaluate(() => document.documentElement.scrollHeight), 844);

console.log("the whole bar is inside the window, from a phone to a laptop");
for (const width of [360, 800, 1280, 1366]) {
  await page.setViewportSize({ width, height: 768 });
  const edges = await page.locator(".bar :is(a, button)").evaluateAll((all) => all.map((each) => each.getBoundingClientRect().right));
  assert.ok(Math.max(...edges) <= width, `${width}: ${edges}`);
}
await browser.close();
