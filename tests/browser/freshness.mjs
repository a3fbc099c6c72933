// Pages without a leader, and without their manager. `tests/tests/process/page_changes.rs` has started three managers.

import assert from "node:assert/strict";

import { inspect, launch, navigate, open, skep } from "./harness.mjs";

/** Five seconds, and as many for a busy machine. */
const NOTICE_MS = 10_000;
const [leader, followers] = [process.env.LEADER_PID, process.env.FOLLOWER_PIDS].map((pids) => String(pids).split(" ").map(Number));

const browser = await launch();
const polling = await open(browser, skep("ui"));
/** @param {import("playwright-core").Page} tab @param {string} text */
const headline = (tab, text) => tab.locator("h1", { hasText: text }).waitFor();
await headline(polling, "Everything is running");
// The newer tab takes over the stream.
const page = await polling.context().newPage();
await page.goto(polling.url());
await headline(page, "Everything is running");

/** Suspends managers, and expects every tab to notice. @param {number[]} pids @param {RegExp} reason */
async function suspend(pids, reason) {
  const start = Date.now();
  pids.forEach((pid) => process.kill(pid, "SIGSTOP"));
  await Promise.all([page, polling].map(async (tab) => {
    await tab.locator(".trouble", { hasText: reason }).waitFor({ timeout: NOTICE_MS });
    console.log(`noticed after ${Date.now() - start} ms`);
    await headline(tab, "The swarm's state is unknown");
  }));
}

/** @param {number[]} pids */
async function resume(pids) {
  pids.forEach((pid) => process.kill(pid, "SIGCONT"));
  for (const tab of [page, polling]) await headline(tab, "Everything is running");
  await page.locator(".trouble").waitFor({ state: "detached" });
}

console.log("a leader that has lost its majority shows only what it last knew");
await suspend(followers, /not current.*leader/);
await page.getByText("Last known: 3 nodes").waitFor();
assert.equal(await page.locator(".service .state").evaluate((state) => getComputedStyle(state, "::before").content), '"was "');
await inspect(page, "stale");

console.log("the editor and the class view say since when");
for (const [address, view] of [["code/unknown", ".door"], ["class/unknown", ".class"]]) {
  await page.evaluate(`location.hash = '#/${address}'`);
  await page.locator(`${view} .trouble`, { hasText: /not current.*Last confirmed at/ }).waitFor();
  assert.doesNotMatch(await page.getByRole("main").innerText(), /no longer exists|has no visitors/);
}
await page.evaluate("location.hash = '#/'");

console.log("after a reload, nothing is empty or absent");
await page.reload();
await page.locator(".trouble", { hasText: "The swarm's state is unknown" }).waitFor();
assert.doesNotMatch(await page.getByRole("main").innerText(), /ready|0 nodes|No services/);
for (const name of ["Services", "Stacks", "Tasks", "Nodes", "Networks"]) {
  await navigate(page, name);
  await page.getByText("Unknown until a leader responds.").waitFor();
}
await page.evaluate("location.hash = '#/service/shop_db'");
await page.getByText("Only a leader can tell whether this service exists.").waitFor();
await navigate(page, "Overview");
await resume(followers);

console.log("a manager that falls silent without closing its stream is noticed");
await suspend(leader, /not current: this manager is not responding/);
await resume(leader);
await browser.close();
