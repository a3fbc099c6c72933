// Tenants and routes in the web UI. `tests/tests/process/page.rs` starts it beside a swarm.

import assert from "node:assert/strict";
import { get } from "node:http";

import { inspect, launch, navigate, open, skep, until, upload } from "./harness.mjs";

const { COMPONENT, PORT } = process.env;
const browser = await launch();

/** The status of a request outside the browser, where a failed navigation can interrupt the next. */
function status({ host, port }) {
  return new Promise((resolve) => {
    get({ host: "127.0.0.1", port, headers: { host }, agent: false }, (response) => resolve(response.resume().statusCode))
      .on("error", (error) => resolve(error.message));
  });
}

async function visit(page, name) {
  const url = new URL(await page.getByRole("link", { name }).getAttribute("href"));
  // The node may open the port a moment after the managers list it.
  await until(() => status(url), /^200$/);
  const opened = page.context().waitForEvent("page");
  await page.getByRole("link", { name }).click();
  const site = await opened;
  await site.getByText("Hello from").waitFor();
  await site.close();
}

const token = skep(`tenant create -q ann --ports ${PORT} --services 2`);
const bobsToken = skep("tenant create -q bob");
const admin = await open(browser, skep("ui"), { viewport: { width: 1400, height: 800 } });
const { origin } = new URL(admin.url());

console.log("a tenant signs in with its token, uploads a component and opens it");
const ann = await open(browser, origin, { viewport: { width: 390, height: 800 } });
await ann.getByLabel("Code or token").fill(`${token}x`);
await ann.keyboard.press("Enter");
await ann.getByRole("alert").waitFor();
await ann.getByLabel("Code or token").fill(token);
await ann.keyboard.press("Enter");
await ann.getByRole("link", { name: "Upload a component" }).click();
await upload(ann, "web", { name: "text.wasm", mimeType: "application/wasm", buffer: Buffer.alloc(3 << 20, "text") });
await ann.getByRole("alert").filter({ hasText: /WebAssembly|component/ }).waitFor();
await upload(ann, "web", COMPONENT);
await visit(ann, `:${PORT}`);
await inspect(ann, "upload");

console.log("the cookie, which that service has now received, is useless alone");
assert.equal(await ann.evaluate(async () => (await fetch("/api/configs")).status), 401);

console.log("with a tenant domain, the URL is a route; a quota refuses the next service");
skep("swarm update --tenant-domain localhost");
await upload(ann, "site", COMPONENT);
await visit(ann, "ann.localhost");
await upload(ann, "third", COMPONENT);
await ann.getByRole("alert").filter({ hasText: "quota" }).waitFor();
await upload(ann, "site", COMPONENT);
await visit(ann, "ann.localhost");

console.log("the administrator sees every tenant, and why a route fails");
skep('service create -d --name other --replicas 0 --label skep.routes=[{"host":"other.test","tls":"acme"}] ann/web:latest');
await admin.getByRole("link", { name: "Routes" }).click();
await admin.getByRole("row", { name: "other.test" }).getByText("ACME is off").waitFor();
await admin.getByRole("row", { name: "ann.localhost" }).getByText("Local CA certificate").waitFor();
await inspect(admin, "routes");
await admin.getByRole("link", { name: "Tenants" }).click();
await admin.getByRole("row", { name: "ann" }).getByText("2 of 10").waitFor();
await admin.getByRole("row", { name: "bob" }).getByRole("cell", { name: /^0 of 256 MiB/ }).first().getByRole("meter", { name: "Memory in use" }).waitFor();
await inspect(admin, "tenants");

console.log("the tenant sees only its own");
for (const [view, text] of [["Routes", "Local CA certificate"], ["Quotas", "2 of 10"]]) {
  await navigate(ann, view);
  await ann.getByText(text).first().waitFor({ state: "attached" });
  assert.doesNotMatch(await ann.locator("body").innerText(), /\b(bob|other)\b/);
}
await inspect(ann, "quotas");

async function signIn(code) {
  await ann.getByLabel("Code or token").fill(code);
  await ann.keyboard.press("Enter");
  await ann.getByRole("link", { name: "Deploy", exact: true }).waitFor();
}

/** Expects an empty Deploy form, and enters a password into it. */
async function draft() {
  await ann.evaluate(() => (globalThis.location.hash = "#/deploy"));
  assert.equal(await ann.locator("textarea").inputValue(), "");
  await ann.locator("textarea").fill("password");
}

console.log("a site that overwrites the cookie does not end the session");
const [cookie] = await ann.context().cookies();
await ann.context().addCookies([{ ...cookie, value: "overwritten" }]);
await ann.reload();
await ann.getByText("2 of 10").first().waitFor();

console.log("entries are cleared by a sign-out, a suspension, and another user's sign-in");
await draft();
await ann.getByRole("button", { name: "Sign out" }).dispatchEvent("click");
await signIn(bobsToken);
await draft();
skep("tenant suspend bob");
await signIn(token);
await draft();
const tab = await ann.context().newPage();
await tab.goto(skep("ui"));
await tab.getByRole("dialog").getByRole("button", { name: "Sign in" }).click();
await ann.getByRole("link", { name: "Tenants", includeHidden: true }).waitFor({ state: "attached" });
await draft();
await browser.close();
