// The Deploy form, with a project's directory and with single files. `tests/tests/process/page_records.rs` runs it.

import assert from "node:assert/strict";
import { mkdirSync, writeFileSync } from "node:fs";
import { dirname, resolve } from "node:path";

import { inspect, launch, open, skep, until } from "./harness.mjs";

const BINARY = Buffer.from([0xff, 0xfe, ...Array(256).keys()]);
const APP = `name: shop
services:
  app:
    image: files:1
    command: [cat, /run/secrets/key, cat, /logo, env, MODE, env, EXTRA, wait]
    environment: {MODE: "\${MODE:-unset}"}
    secrets: [key]
    configs: [logo, gateway]
    stop_grace_period: 1ms
`;
const FILES = `secrets: {key: {file: ./secrets/key.bin}}
configs: {logo: {file: ./assets/img/logo.png}, gateway: {file: ./a-gateway.yml}}
`;
const PROJECT = {
  "compose.yaml": `${APP}  idle: {image: 'files:1', deploy: {replicas: 0}}\n${FILES}`,
  "compose.override.yaml": "services: {app: {environment: {EXTRA: override}}}",
  ".env": "MODE=directory",
  "a-gateway.yml": "services:\n- name: upstream\n",
  "secrets/key.bin": BINARY,
  "assets/img/logo.png": BINARY,
  "private/notes.txt": "unreferenced",
};
for (const [path, content] of Object.entries(PROJECT)) {
  mkdirSync(dirname(`shop/${path}`), { recursive: true });
  writeFileSync(`shop/${path}`, content);
}

const browser = await launch();
const page = await open(browser, skep("ui"), { viewport: { width: 1366, height: 1100 } });
const button = (name) => page.getByRole("button", { name, exact: true });
const said = (text) => page.locator("#said", { hasText: text }).waitFor();
const text = page.getByRole("textbox", { name: "Compose file", exact: true });
const sent = page.getByRole("list", { name: "Files that are sent" }).locator("strong");
const requests = [];
page.on("request", (request) => request.url().endsWith("/api/deploy") && requests.push(request.postDataJSON()));

async function preview() {
  await button("Show what changes").click();
  await button("Deploy").or(page.locator("form [role=alert]")).waitFor();
  assert.deepEqual(await page.locator("form [role=alert]").allTextContents(), []);
}

console.log("a directory sends exactly the files that it lists, and they keep their bytes");
await page.getByRole("link", { name: "Deploy", exact: true }).click();
await page.getByLabel(/project's directory/).setInputFiles("shop");
await preview();
const referenced = [".env", "a-gateway.yml", "assets/img/logo.png", "compose.override.yaml", "secrets/key.bin"];
assert.deepEqual((await sent.allTextContents()).sort(), referenced);
await inspect(page, "deploy-directory");
const previewed = requests.at(-1);
await button("Deploy").click();
await said("shop is deployed");
assert.deepEqual(requests.at(-1), { ...previewed, then: "deploy" });
assert.deepEqual([...new Set(requests.flatMap(({ files }) => Object.keys(files)))].sort(), referenced);
await until(() => skep("service logs --raw shop_app"), /MODE.*directory\n.*EXTRA.*override/);
const [secret, config] = skep("service logs --raw shop_app").split("\n").map((line) => line.replace(/^cat \S+ /, ""));
assert.equal(secret, config);
assert.deepEqual(Buffer.from(JSON.parse(skep("config inspect shop_logo"))[0].Spec.Data, "base64"), BINARY);

console.log("single files leave the pasted text, are found in their subdirectories, and can be left out");
await page.getByRole("link", { name: "Deploy", exact: true }).click();
await text.fill(APP + FILES);
await page.getByLabel(/drop or choose/).setInputFiles(["shop/a-gateway.yml", "shop/.env", "shop/assets/img/logo.png"]);
await button("Leave out .env").click();
assert.equal(await text.inputValue(), APP + FILES);
await button("Show what changes").click();
await page.getByRole("alert").filter({ hasText: "not among the chosen files: secrets/key.bin" }).waitFor();
await page.getByLabel(/drop or choose/).setInputFiles("shop/secrets/key.bin");
await button("Leave out key.bin").waitFor();
await button("Show what changes").click();
await page.getByRole("alert").filter({ hasText: "this one lacks them: MODE" }).waitFor();
await text.fill(APP.replace("${MODE:-unset}", "unset") + FILES);
await preview();
await page.getByText("environment.MODE: directory → unset").waitFor();

console.log("a service that the file has dropped stays, unless the user removes it");
await page.getByText("Service shop_idle is no longer in the file, and stays").waitFor();
await page.getByLabel("Services that the file no longer has").selectOption("Remove them");
await preview();
await page.locator("[data-verb=remove]", { hasText: "service shop_idle" }).waitFor();
await button("Deploy").click();
await until(() => skep("service ls --format {{.Name}}"), /^shop_app$/);

console.log("a dropped directory has the same files as a chosen one");
await page.waitForURL(/#\/$/);
const devTools = await page.context().newCDPSession(page);
const data = { items: [], files: [resolve("shop")], dragOperationsMask: 1 };
for (const type of ["dragEnter", "dragOver", "drop"]) await devTools.send("Input.dispatchDragEvent", { type, x: 700, y: 500, data });
await preview();
assert.deepEqual((await sent.allTextContents()).sort(), referenced);

console.log("the command has each name as one word");
await page.getByRole("textbox", { name: "Name", exact: true }).fill("ann's shop");
await page.locator("form .command", { hasText: "-c compose.override.yaml 'ann'\\''s shop'" }).waitFor();
await browser.close();
