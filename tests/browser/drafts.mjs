// Visitors who share a computer get only their own drafts. `tests/tests/process/workshop.rs` starts
// it, with the link of an invitation to the static starter.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";

import { launch, open, skep } from "./harness.mjs";

const { DIRECTORY, LINK } = process.env;
const browser = await launch();
const page = await open(browser, "about:blank");
const text = page.locator(".area textarea");

async function join(name) {
  await page.goto(LINK);
  await page.getByLabel("Name").fill(name);
  await page.keyboard.press("Enter");
  await page.getByRole("heading", { name: `Welcome, ${name}` }).waitFor();
  await page.locator(".apps").getByText("live").waitFor();
}

/** Ends a visitor's time, and returns all files of its download. */
async function download(name) {
  skep(`tenant update --expires 1s ${name}`);
  await page.getByText("Your code is still there").waitFor();
  const button = page.getByRole("button", { name: "Download your code" });
  const [archive] = await Promise.all([page.waitForEvent("download"), button.click()]);
  await archive.saveAs(`${DIRECTORY}/${name}.tar.gz`);
  return execFileSync("tar", ["-xzOf", `${DIRECTORY}/${name}.tar.gz`], { encoding: "utf8" });
}

await join("ann");
await page.getByRole("link", { name: "Edit the code" }).click();
await page.getByLabel("Content of index.html").waitFor();
await text.fill("never saved");
await page.locator("header .state", { hasText: "unsaved" }).waitFor();
assert.match(await download("ann"), /never saved/);

await join("cem");
const later = await download("cem");
assert.ok(later.includes("starter") && !later.includes("never saved"), later);

console.log("a compose file in the Deploy form does not outlast a sign-out");
const shared = await open(browser, new URL(LINK).origin);
for (const name of ["dora", "emil"]) {
  await shared.getByLabel("Code or token").fill(skep(`tenant create -q ${name}`));
  await shared.keyboard.press("Enter");
  await shared.getByRole("link", { name: "Deploy", exact: true }).click();
  assert.equal(await shared.locator("textarea").inputValue(), "");
  await shared.locator("textarea").fill("password");
  await shared.getByRole("button", { name: "Sign out" }).dispatchEvent("click");
}
await browser.close();
