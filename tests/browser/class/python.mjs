// The class that the guide's commands create, with a visitor who breaks the Python starter in several ways.

import assert from "node:assert/strict";

import { inspect, skep, until } from "../harness.mjs";
import { alert, browser, button, code, go, hostAt, join, preview, reset, save, seat, shows, state, updated } from "./steps.mjs";

const { LINK } = process.env;
const RESET = "The host has reset this app to the starter";

console.log("the link asks before it replaces the host's session");
const host = await hostAt("class/class");
const tab = await host.context().newPage();
await tab.goto(LINK);
await button(tab, "Create my app").click();
await tab.getByRole("dialog").getByText("signed in with the role admin").waitFor();
await button(tab, "Cancel").click();
await tab.close();
await host.reload();
await host.getByText("This invitation has no visitors").waitFor();

console.log("the shell works, and a reset repairs what a visitor broke with it");
const ann = await join(LINK, "ann");
const starter = await code(ann).inputValue();
await ann.locator("button.shell").click();
await ann.locator("#console-input").fill("ls; mv page.html lost.html; echo moved $?");
await ann.keyboard.press("Enter");
await ann.getByText("moved 0").waitFor();
assert.match(await ann.locator(".console").textContent(), /style\.css/);
await preview(ann, "/");
await state(ann, "request failed");
// This report adds a loss to the reset, which would need a second confirmation.
await until(() => skep("service ps --no-trunc ann_web"), /wrote outside its volumes/);
await reset(host, "ann");
await alert(ann, RESET).waitFor();
await shows(ann, "Leave a note");
await state(ann, "live");
await updated("ann_web");

console.log("the host opens a failed save at its line");
const broken = `${starter}def nearly(:\n`;
const line = starter.split("\n").length;
await save(ann, broken, "failed");
await seat(host, "ann").getByText("save failed").waitFor();
const error = seat(host, "ann").locator(".error", { hasText: "SyntaxError" });
assert.ok(await error.evaluate((it) => it.scrollWidth <= it.clientWidth && it.scrollHeight <= it.clientHeight && it.textContent.length > 30));
await host.getByRole("link", { name: "Code of ann" }).click();
await button(host, `app.py, line ${line}`).waitFor();
await state(host, "failed");
assert.equal(await code(host).inputValue(), broken);
await inspect(host, "failed-save");
assert.deepEqual(await host.evaluate(() => Object.keys(globalThis.localStorage).filter((key) => key.startsWith("draft"))), []);
await go(host, "class/class");

console.log("a reset gives the editor the starter, and keeps the unsaved changes aside");
await code(ann).fill(`${broken}# never saved\n`);
await reset(host, "ann");
await alert(ann, RESET).waitFor();
await state(ann, "live");
assert.equal(await code(ann).inputValue(), starter);
assert.equal(await alert(ann, "SyntaxError").count(), 0);
await seat(host, "ann").getByText("running").waitFor();
await inspect(ann, "reset");
await ann.reload();
await button(ann, "Bring them back").click();
await until(() => code(ann).inputValue(), /# never saved/);
await updated("ann_web");

console.log("endless recursion that uses the store is a RecursionError, at whichever depth it starts");
await save(ann, `${starter}def deeper():
    sql("SELECT 1, 'a'")
    deeper()
def nested(depth):
    return nested(depth - 1) if depth else deeper()
def each_depth(form):
    for depth in range(900, 920):
        try:
            nested(depth)
        except RecursionError:
            pass
    deeper()
def spin(form):
    while True:
        pass
PAGES |= {"GET /deep": each_depth, "GET /spin": spin}
`);
await preview(ann, "/deep");
await alert(ann, "RecursionError").getByRole("button", { name: `app.py, line ${line + 1}` }).waitFor();

console.log("an endless loop shows in the editor and on the card");
await preview(ann, "/spin");
await alert(ann, "The app is stuck. GET /spin").waitFor();
await state(ann, "stuck");
await seat(host, "ann").getByText("stuck", { exact: true }).waitFor();
await reset(host, "ann");
await preview(ann, "/");
await state(ann, "live");
await updated("ann_web");

console.log("an app that holds most of the tenant's memory gets each save, and a reset");
for (const [round, mib] of [[1, 140], [2, 140], [3, 35], [4, 35], [5, 200]]) {
  await save(ann, `${starter.replace("Leave a note", `Round ${round}`)}HELD = bytearray(${mib} << 20)\n`);
  await shows(ann, `Round ${round}`);
  await updated("ann_web");
  assert.equal(skep("service inspect -f {{.UpdateStatus.State}} ann_web"), "completed");
}
skep("tenant update --memory 220m ann");
await reset(host, "ann");
await shows(ann, "Leave a note");
await browser.close();
