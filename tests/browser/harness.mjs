// What the browser tests of tenants and invitations share.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { setTimeout as pause } from "node:timers/promises";

const { PACKAGES, SHOTS, SKEP } = process.env;
const require = createRequire(`${PACKAGES}/`);
const { chromium } = require("playwright-core");
const axe = readFileSync(require.resolve("axe-core/axe.min.js"), "utf8");

/** How long anything may take on a busy machine. */
const LIMIT_MS = 120_000;

export const skep = (line) => execFileSync(SKEP, line.split(" "), { encoding: "utf8" }).trim();

export const launch = (...args) => chromium.launch({ executablePath: "/usr/bin/chromium", args: ["--no-sandbox", "--no-proxy-server", ...args] });

/**
 * Fails the test if a tab requests or shows a URL with the key or the secret of a session.
 * @param {import("playwright-core").BrowserContext} context
 */
export function forbidSecretsInUrls(context) {
  const secrets = new Set(["key=", "session="]);
  /** @param {{url: () => string}} source */
  const check = (source) => secrets.forEach((secret) => assert.ok(!source.url().includes(secret), `a secret in ${source.url()}`));
  context.on("request", (request) => {
    for (const [, secret] of (request.headers()["last-event-id"] ?? "").matchAll(/=([^&;]+)/g)) secrets.add(secret);
    check(request);
  });
  context.on("page", (page) => page.on("framenavigated", check).on("download", check));
}

/** Opens `url` as a new user. An exception in any of its tabs fails the test. */
export async function open(browser, url, options) {
  const context = await browser.newContext({ reducedMotion: "reduce", ...options });
  context.setDefaultTimeout(LIMIT_MS);
  forbidSecretsInUrls(context);
  context.on("page", (page) => page.on("pageerror", assert.ifError));
  const page = await context.newPage();
  await page.goto(url);
  return page;
}

/** Saves a screenshot and checks accessibility. */
export async function inspect(page, name) {
  await page.screenshot({ path: `${SHOTS}/${name}.png` });
  await page.evaluate(axe);
  const { violations } = await page.evaluate(() => globalThis.axe.run());
  assert.deepEqual(violations.map(({ help, nodes }) => `${help}: ${nodes[0].html}`), []);
}

/** Follows a link of the navigation, which a narrow window shows only on request. */
export async function navigate(page, name) {
  const menu = page.getByRole("button", { name: "Menu" });
  await page.locator(".bar").waitFor();
  if (await menu.isVisible()) await menu.click();
  await page.getByRole("navigation", { name: "Pages" }).getByRole("link", { name }).click();
  await page.locator("#menu [aria-current]", { hasText: name }).waitFor({ state: "attached" });
}

export async function openTab(page, name) {
  await page.getByRole("navigation", { name: "Tabs" }).getByRole("link", { name }).click();
  await page.locator(".tabs [aria-current]", { hasText: name }).waitFor();
}

export async function upload(page, name, file) {
  await page.getByLabel("Component (.wasm)").setInputFiles(file);
  await page.getByLabel("Service name").fill(name);
  await page.getByRole("button", { name: "Upload and" }).click();
}

/** Waits until the text that `read` returns matches `pattern`. */
export async function until(read, pattern) {
  const deadline = Date.now() + LIMIT_MS;
  for (let last; !pattern.test((last = String(await read()))); await pause(100)) assert.ok(Date.now() < deadline, `${pattern}: ${last}`);
}
