// Dialogs and results. `tests/tests/process/page_changes.rs` has deployed the stack `shop` on the first of two nodes.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:net";

import { inspect, launch, navigate, open, openTab, skep, until } from "./harness.mjs";

const IMAGE = "registry.example.com/warehouse/inventory:1.2";

const browser = await launch();
const page = await open(browser, skep("ui"), { viewport: { width: 1366, height: 768 } });
const dialog = page.getByRole("dialog");
/** @param {string} name */
const button = (name, within = page) => within.getByRole("button", { name, exact: true });
/** @param {string | RegExp} text */
const said = (text) => page.locator("#said", { hasText: text }).waitFor();
/** @param {string} address */
const go = (address) => page.goto(page.url().replace(/#.*/, `#/${address}`));
const replicas = () => skep("service inspect -f {{.Spec.Mode.Replicated.Replicas}} web");

/** Expects a dialog that only explains. @param {string} name @param {RegExp} reason */
async function expectRefusal(name, reason) {
  await page.getByRole("button", { name: `Remove ${name}` }).click();
  await dialog.getByText(reason).waitFor();
  assert.deepEqual(await dialog.getByRole("button").allTextContents(), ["Cancel"]);
  await button("Cancel").click();
}

console.log("a double click creates once, whether the response is fast or slow");
await navigate(page, "Secrets");
await page.getByText("Create a secret").click();
let posts = 0;
await page.route("**/api/secrets?*", async (route) => {
  // The form is still filled in, as it is for a user whose request takes a while.
  if (++posts === 1) await page.getByLabel("Name", { exact: true }).press("Enter");
  await route.continue();
});
await page.getByLabel("Name", { exact: true }).fill("key");
await page.getByLabel("Content", { exact: true }).fill("one");
await button("Create secret").dblclick();
await said("Created secret key");
assert.equal(posts, 1);
assert.equal(await page.getByRole("alert").count(), 0);
skep("tenant create --expires 2040-06-30 ann");
await go("tenants/ann");
await page.getByLabel("Extend by").selectOption("1 day");
await button("Extend").click();
await said(/Tenant ann expires at 2040-07-0\d/);
await page.route("**/api/act?*", (route) => (posts += Number(route.request().method() === "POST"), route.continue()));
await button("Extend").dispatchEvent("click", { detail: 2 });

console.log("a request that changes nothing says so");
await navigate(page, "Secrets");
await button("key").click();
await page.locator("tr.below textarea").fill("one");
await button("Rotate").click();
await said(/^Nothing changed.$/);
assert.equal(posts, 1);

console.log("a volume and a network in use name their users, and offer no removal");
await navigate(page, "Networks");
await expectRefusal("shop_default", /^Needed by service shop_db \(running\)/);
await navigate(page, "Volumes");
await expectRefusal("shop_data", /^Needed by service shop_db \(running\)/);

console.log("an anonymous volume is listed on request, with its task");
assert.equal(await page.locator("tbody tr").count(), 1);
await page.getByLabel("Show 1 anonymous volume").check();
await page.getByRole("row", { name: "of task shop_db.1" }).waitFor();
await inspect(page, "anonymous-volumes");
await expectRefusal(skep("volume ls -q").split("\n").find((name) => name !== "shop_data"), /^Needed by task shop_db.1/);

console.log("a drain says that a volume moves, and it does");
await go(`node/${skep("node inspect -f {{.ID}} first")}`);
await button("Drain").click();
await dialog.getByText("Node first: the tasks of shop_db stop there", { exact: true }).waitFor();
await dialog.getByText(/^These volumes move with their tasks: shop_data/).waitFor();
await inspect(page, "drain");
assert.equal(skep("node inspect -f {{.Spec.Availability}} first"), "active");
await button("Drain node").click();
await said("Node first: availability changes from active to drain");
await navigate(page, "Volumes");
await until(() => skep("service ps --format {{.Node}}={{.CurrentState}} shop_db"), /node-2=Running/);

console.log("the only data of a resting service is not offered for removal");
skep("service scale shop_db=0");
await page.reload();
await expectRefusal("shop_data on node-2", /^It has the only data of service shop_db/);
skep("node update --availability active first");

console.log("a rollback shows the replica count, and asks again if its effects have changed");
skep("service create --name web --stop-grace-period 1ms --update-monitor 0s --rollback-monitor 0s files:1 wait");
skep("service scale web=2");
await go("service/web/history");
await button("Roll back to version 0").click();
await dialog.getByText("Service web: deploy.replicas changes from 2 to 1").waitFor();
skep("service scale web=3");
await button("Roll back", dialog).click();
await dialog.getByText("Service web: deploy.replicas changes from 3 to 1").waitFor();
await dialog.getByText("The swarm has changed meanwhile").waitFor();
assert.equal(replicas(), "3");
await button("Roll back", dialog).click();
await said("Service web: deploy.replicas changes from 3 to 1");
assert.equal(replicas(), "1");

console.log("a failed task does not say that it is starting");
skep(`service update -d --image ${IMAGE} --args 3 --update-monitor 1m web`);
await openTab(page, "Tasks");
await page.locator(".lead", { hasText: "update paused" }).waitFor();
await page.getByRole("list", { name: "Failures" }).getByRole("link").first().click();
await page.locator(".lead", { hasText: "failed" }).waitFor();
assert.doesNotMatch(await page.locator(".summary").innerText(), /start(ing|ed)/);

console.log("after the rollback of a failed update, the page is healthy");
await page.goBack();
await button("Abort").click();
await dialog.getByText(/^Service web: image changes from registry.example.com\S+ to files:1/).waitFor();
await button("Abort", dialog).click();
await page.locator(".summary", { hasText: "rollback completed" }).waitFor();
await page.locator(".lead [data-is=good]").waitFor();
await page.getByRole("region", { name: "Roll-out" }).waitFor({ state: "detached" });
await inspect(page, "rolled-back");
assert.equal(await page.locator("main :is(.why, .bad, [data-is=bad]):visible").count(), 0);

console.log("a version that has rolled back by itself is marked, and cannot be chosen");
skep("service create --name undone --stop-grace-period 1ms --update-failure-action rollback --update-monitor 0s --rollback-monitor 0s files:1 wait");
skep("service update -d --image files:missing undone");
await go("service/undone/history");
await page.getByRole("row", { name: /files:missing.*the update failed and was rolled back.*failed$/ }).waitFor();
await openTab(page, "Settings");
await page.getByText(/^Version \d+: the update failed and was rolled back/).waitFor();
skep("service rm undone");

console.log("a service that is starting is no alarm");
skep(`service create -d --name slow --constraint node.role==manager --stop-grace-period 1ms --label skep.depends_on=absent files:1 wait`);
await go("service/slow");
await page.locator(".lead [data-is=busy]", { hasText: "starting" }).waitFor();
skep("service rm slow");

console.log("a port that another program holds is a fault, in the node's words");
const other = createServer().listen(0, "127.0.0.1");
await once(other, "listening");
skep(`service create -d --name taken --constraint node.role==manager --stop-grace-period 1ms -p ${other.address().port}:80 files:1 wait`);
await go("service/taken");
await page.locator(".lead [data-is=bad]", { hasText: "port closed" }).waitFor();
await page.locator(".why", { hasText: "in use" }).waitFor();
skep("service rm taken");
other.close();
await go("service/web");

console.log("on a phone, an image's name breaks only between its parts");
await page.setViewportSize({ width: 360, height: 740 });
for (const address of ["images", "service/web/history"]) {
  await go(address);
  const name = page.locator(".image-name", { hasText: IMAGE });
  const lines = await name.evaluate((span) => [...span.childNodes].filter((part) => part instanceof Text).map((part) => {
    const range = document.createRange();
    range.selectNodeContents(part);
    return range.getClientRects().length;
  }));
  await inspect(page, `phone-${address.split("/").at(-1)}`);
  assert.deepEqual([...new Set(lines)], [1], address);
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360, address);
}
await browser.close();
