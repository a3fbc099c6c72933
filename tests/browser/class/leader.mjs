// The leader, which serves the web UI's host name, is killed during a class. Each visitor has a site, and an app that calls a lent API.

import assert from "node:assert/strict";
import { createServer } from "node:http";

import { skep, until } from "../harness.mjs";
import { alert, browser, button, code, hostAt, join, reset, save, seat, shows, state, updated } from "./steps.mjs";

const { API_PORT, LEADER, LINK, VOTER } = process.env;
let requests = 0;
const api = createServer((_, response) => response.end(`Answer ${++requests}`)).listen(Number(API_PORT), "127.0.0.1");
const ann = await join(LINK, "ann");
const tab = await ann.context().newPage();
const read = async (host, path) => (await tab.goto(`https://${host}.lab.test:${new URL(LINK).port}${path}`)).text();
await until(() => read("api--ann", "/get/api/a").catch(String), /Answer 1$/);
await save(ann, "Before");
await updated("ann_site");
await code(ann).fill("During");
const tasks = () => skep("stack ps -q --filter desired-state=running ann");
const before = tasks();

console.log("the app keeps serving, and the editor keeps its draft and saves it without a new sign-in");
// A new leader would end the notice at once, so the election waits until it has been seen.
process.kill(Number(VOTER), "SIGSTOP");
process.kill(Number(LEADER), "SIGKILL");
assert.equal(await read("ann", "/"), "Before");
await Promise.all([state(ann, "reconnecting"), alert(ann, "Last confirmed at").waitFor()]);
process.kill(Number(VOTER), "SIGCONT");
await state(ann, "unsaved");
assert.equal(await code(ann).inputValue(), "During");
assert.equal(tasks(), before);
await save(ann, "After");
await shows(ann, "After");

console.log("the new leader knows the budget, admits a visitor, and resets one");
await until(() => read("api--ann", "/get/api/a"), /Answer 2$/);
assert.match(await read("api--ann", "/get/api/a"), /^429.*your budget of 2/s);
await join(LINK, "bob");
const host = await hostAt("class/class");
await seat(host, "bob").waitFor();
await seat(host, "ann").getByText("2/2, spent").waitFor();
await reset(host, "ann", "ann_site");
await alert(ann, "The host has reset").waitFor();
assert.match(skep("events --audit"), /reset service ann_site/);
await shows(ann, "starter");
await button(ann, "History").click();
await until(() => ann.locator(".versions li").count(), /^4$/);
assert.equal(requests, 2);

await browser.close();
api.close();
