// A host creates and changes an invitation. The swarm has the static starter as `site:1`, the secret `key` and the template `class`.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";

import { inspect, skep, until } from "../harness.mjs";
import { alert, browser, button, code, confirm, go, hostAt, join, reach, said } from "./steps.mjs";

const { API_PORT } = process.env;
const api = createServer((_, response) => response.end("Sunny")).listen(Number(API_PORT), "127.0.0.1");
await once(api, "listening");
const host = await hostAt("class");
const created = host.getByRole("region", { name: "New invitation" });
const expiry = (name) => Date.parse(skep(`tenant inspect -f {{.ExpiresAt}} ${name}`));

async function create(image) {
  await go(host, "class");
  await host.getByText("Create an invitation").click();
  await host.getByLabel("Name").fill("monday");
  await host.getByLabel("Template").selectOption("class");
  await host.getByLabel("Starter's image").selectOption(image);
  await button(host, "Create invitation").click();
  return created.locator("pre").textContent();
}

async function lend() {
  await host.getByText("Lend a key", { exact: true }).click();
  const fields = [["Name in the apps", "api"], ["The API's URL", `http://host.docker.internal:${API_PORT}`], ["Requests of each visitor", "2"], ["Requests of the class", "2"]];
  for (const [label, value] of fields) await host.getByLabel(label, { exact: true }).fill(value);
  await host.getByLabel("Or a secret with the key").selectOption("key");
  await host.getByLabel("Allowed paths").fill("/*");
  await button(host, "Lend key").click();
  await said(host, "upstream api is lent to 1 visitor at");
  await host.getByText("Lend a key", { exact: true }).click();
}

console.log("the form asks for a starter, offers no shell, and warns if the swarm has none");
await host.getByText("Create an invitation").click();
await host.getByLabel("Name").fill("monday");
await until(() => host.getByLabel("Starter's image").locator("option").allTextContents(), /^Choose …,site:1,web:1,None$/);
await button(host, "Create invitation").click();
await alert(host, "choose the starter's image").waitFor();
await host.getByText("Create an invitation").click();
const first = await create("site:1");
await created.getByText("visitors cannot use Shell").waitFor();
skep("image tag web:1 skep-shell:0.0.1");

console.log("the editor ends a refusal with its cause");
const ann = await join(first, "ann");
const starter = await code(ann).inputValue();
await code(ann).fill(`${starter}\0`);
await button(ann, "Save and deploy").click();
await alert(ann, "Not saved").waitFor();
await code(ann).fill(starter);
await alert(ann, "Not saved").waitFor({ state: "detached" });

console.log("a link that was closed is no longer offered");
await button(host, "Remove monday").click();
await host.getByRole("dialog").getByText("the apps of 1 visitor stay").waitFor();
await button(host, "Close link instead").click();
await said(host, "the link never admits a visitor again");
await created.waitFor({ state: "detached" });
await confirm(host, "Remove monday", "the apps of 1 visitor stay", "Remove invitation");
await said(host, "is removed");
await host.reload();

console.log("the visitors of an earlier invitation of the same name are shown apart, and results count the others");
const bob = await reach(await create("web:1"));
assert.equal(await host.getByRole("option", { name: /skep-shell|:edited/ }).count(), 0);
await bob.getByLabel("Name").fill("bob");
await bob.keyboard.press("Enter");
const app = await bob.locator(".apps a").getAttribute("href");
const ask = async () => (await bob.goto(new URL("/get/api/a", app).href)).text();
await bob.locator(".apps").getByText("live").waitFor();
await go(host, "class/monday");
const apart = host.getByRole("region", { name: "Visitors of a removed invitation" });
await apart.getByRole("link", { name: "Code of ann" }).waitFor();
assert.equal(await apart.locator("li").count(), 1);
await inspect(host, "class-apart");
const ends = ["ann", "bob"].map(expiry);
await button(host, "Extend all").dblclick();
await said(host, /time of 1 visitor is extended by 1h[^]*leaves out 1 visitor of an earlier invitation/);
await button(apart, "Extend these").click();
await said(host, "Tenant ann expires at");
await said(host, new Date(expiry("ann")).toISOString().slice(0, 19));
assert.deepEqual(["ann", "bob"].map((name, index) => Math.round((expiry(name) - ends[index]) / 60_000)), [60, 60]);

console.log("a spent total gets a warning, and an empty one is the default");
await host.getByRole("link", { name: "Link and keys" }).click();
await button(host, "Save limits").click();
await said(host, "Nothing changed");
await lend();
await until(ask, /^429.*budget of 2/s);
await button(host, "Change api").click();
const change = host.locator("form", { has: button(host, "Save api") });
await change.getByLabel("Requests of each visitor").fill("3");
await button(host, "Save api").click();
await alert(host, "is spent, so every visitor is refused").waitFor();
await alert(host, "is above the total of 2").waitFor();
await host.setViewportSize({ width: 320, height: 640 });
await inspect(host, "class-settings-small");
assert.equal(await host.evaluate(() => globalThis.document.documentElement.scrollWidth), 320);
await host.setViewportSize({ width: 1280, height: 720 });
await change.getByLabel("Requests of the class").fill("");
await button(host, "Save api").click();
await said(host, "upstream api has the total 90 instead of 2");
assert.equal(await ask(), "200: Sunny");

console.log("a key that is lent again starts without counts");
await confirm(host, "End the loan of api", "upstream api to 1 visitor ends", "End loan");
await button(host, "Change api").waitFor({ state: "detached" });
await lend();
assert.match(skep("invite usage monday"), /\(all\) +0\/2\napi +bob +0\/2/);

await browser.close();
api.close();
