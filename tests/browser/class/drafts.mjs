// A visitor's unsaved code outlasts every kind of reset, and the host can clear the visitor's data.

import assert from "node:assert/strict";

import { skep, until } from "../harness.mjs";
import { alert, browser, button, code, confirm, hostAt, join, reset, said, save, state, updated } from "./steps.mjs";

const RESET = "The host has reset this app to the starter";
const host = await hostAt("class/class");
const ann = await join(process.env.LINK, "ann");
const starter = await code(ann).inputValue();
const open = (path) => ann.locator(".files").getByRole("button", { name: path }).click();
const holds = (text) => until(async () => String((await code(ann).inputValue()) === text), /true/);

console.log("a saved file comes back with the unsaved one that needs it, after a question about newer text");
await button(ann, "+ New file").click();
await ann.getByRole("dialog").getByRole("textbox").fill("part.html");
await ann.keyboard.press("Enter");
await holds("");
await save(ann, "the saved part");
await updated("ann_web");
await open("index.html");
await code(ann).fill("before the reset");
await reset(host, "ann");
await alert(ann, RESET).waitFor();
await holds(starter);
await code(ann).fill("after the reset");
await button(ann, "Bring them back").click();
await ann.getByRole("dialog").getByText("Replace your new changes to index.html?").waitFor();
await button(ann, "Cancel").click();
assert.equal(await code(ann).inputValue(), "after the reset");

console.log("the download of an ended demo has both texts");
const drafts = await ann.evaluate(async () => {
  const [{ draftsOf }, { visit }] = await Promise.all([import("/drafts.js"), import("/visitor.js")]);
  return Object.values(draftsOf(visit()));
});
assert.deepEqual(drafts, [{ "index.html.before-reset": "before the reset", "index.html": "after the reset" }]);
await confirm(ann, "Bring them back", "not saved", "Replace");
await holds("before the reset");
await open("part.html");
await holds("the saved part");
await updated("ann_web");

console.log("a draft passes to a service that a reset creates again");
skep("service rm ann_web");
await ann.getByText("This service no longer exists").waitFor();
await confirm(host, "Reset ann", "service ann_web is created", "Reset");
await button(ann, "Bring them back").click();
await open("index.html");
await holds("before the reset");
await state(ann, "unsaved");

console.log("the host clears the stores of one visitor");
skep("store create ann/default");
skep("store create anna/default");
await confirm(host, "Clear data ann", "store ann/default is removed", "Delete");
await said(host, "restarts with the starter's code");
assert.equal(skep("store ls --format {{.Name}}"), "anna/default");
await browser.close();
