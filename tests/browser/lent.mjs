// A visitor learns of a lent API and calls it with the example. `tests/tests/process/editor.rs` starts
// it, with the secret `key` and the invitation `class`, whose starter is in LANGUAGE.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";

import { inspect, launch, open, skep, until } from "./harness.mjs";

const { API_PORT, ARCHIVE, LANGUAGE, LINK } = process.env;
const [DESK, PHONE] = [{ width: 1366, height: 768 }, { width: 390, height: 800 }];
const [FILE, WRITE] = {
  python: ["app.py", 'Path("notes.txt").write_text("1")'],
  js: ["app.js", 'import { writeFileSync } from "node:fs";\nwriteFileSync("notes.txt", "1");'],
}[LANGUAGE];

// Each step responds to its own request.
const api = createServer().listen(Number(API_PORT), "127.0.0.1");
const browser = await launch("--host-resolver-rules=MAP *.test 127.0.0.1");
const ann = await open(browser, LINK, { viewport: DESK, ignoreHTTPSErrors: true });
const button = (name) => ann.getByRole("button", { name, exact: true });
const state = (word) => ann.locator("header .state", { hasText: word }).waitFor();
const preview = ann.frameLocator("iframe");
const code = ann.locator(".area textarea");
const lend = (name, rule) => skep(`invite update class --upstream name=${name},url=http://host.docker.internal:${API_PORT},secret=key,allow=${rule}`);

async function save() {
  await state("unsaved");
  await button("Save and deploy").click();
  await state("live");
}

async function inspectBoth(name) {
  await ann.setViewportSize(PHONE);
  await inspect(ann, `${name}-phone`);
  await ann.setViewportSize(DESK);
  await inspect(ann, name);
}

/** Adds an example by keyboard, and submits its form. Resolves once the API has the request. */
async function ask(name, text) {
  await button(`Example for ${name}`).press("Enter");
  await inspectBoth("lent-example");
  await button(`Add to ${FILE}`).press("Enter");
  await save();
  await preview.getByRole("heading", { name: `Ask ${name}` }).waitFor();
  await preview.getByRole("textbox").fill(text);
  const [received] = await Promise.all([once(api, "request"), preview.getByRole("textbox").press("Enter", { noWaitAfter: true })]);
  return received;
}

console.log("the welcome names an API that is lent after the visitor's arrival");
await ann.getByLabel("Name").fill("ann");
await ann.keyboard.press("Enter");
// The node first compiles the interpreter, for which only the whole test has a time limit.
await ann.locator(".apps").getByText("live").waitFor({ timeout: 0 });
const app = await ann.locator(".apps a").getAttribute("href");
lend("claude", "/v1/messages,requests=2");
await ann.getByText("2 of 2 requests left").waitFor();
await ann.getByText("How to call claude").press("Enter");
await ann.locator(".lent pre", { hasText: "http://claude/v1/messages" }).waitFor();
await inspectBoth("lent-welcome");

console.log("the example works, and another page loads while it waits");
await ann.getByRole("link", { name: "Edit the code" }).click();
let [request, response] = await ask("claude", "Why?");
assert.deepEqual((await json(request)).messages, [{ role: "user", content: "Why?" }]);
const tab = await ann.context().newPage();
assert.equal((await tab.goto(app)).status(), 200);
await tab.close();
response.end(JSON.stringify({ content: [{ type: "thinking" }, { type: "text", text: "<Because>" }] }));
await preview.getByText("<Because>").waitFor();
await ann.getByText("1 of 2 requests left").waitFor();

console.log("the preview waits for a slow response, and the budget ends");
await ann.clock.install();
await code.fill(`${await code.inputValue()}\n${LANGUAGE === "js" ? 'PAGES["GET /slow"] = async () => page(await askClaude("?"));' : 'PAGES["GET /slow"] = lambda form: page(ask_claude("?"))'}\n`);
await save();
await ann.getByLabel("Path of the preview").fill("/slow");
[[, response]] = await Promise.all([once(api, "request"), ann.keyboard.press("Enter")]);
await ann.clock.runFor(125_000);
await ann.getByText("Waiting for the app's response").waitFor();
response.end(JSON.stringify({ content: [{ text: "At last" }] }));
await preview.getByText("At last").waitFor();
await ann.getByText("Your budget is spent").waitFor();

console.log("the examples of other kinds of API work");
lend("gpt", "/v1/chat/completions");
lend("open-data", "/data/*");
[request, response] = await ask("gpt", "How?");
assert.equal((await json(request)).messages[0].content, "How?");
response.end(JSON.stringify({ choices: [{ message: { content: "Thus" } }] }));
await preview.getByText("Thus").waitFor();
[request, response] = await ask("open-data", "a b?c=1");
assert.equal(request.url, "/data/a%20b?c=1");
response.end("Sunny");
await preview.getByText("Sunny").waitFor();

console.log("the editor names a file that the next save deletes");
const warning = ann.getByRole("alert").filter({ hasText: "The next save deletes" });
assert.equal(await warning.count(), 0);
await code.fill(`${await code.inputValue()}\n${WRITE}\n`);
await save();
await until(() => warning.locator("code").textContent(), /^\/app\/notes\.txt$/);
await inspectBoth("written-files");
await button("Dismiss").press("Enter");
await warning.waitFor({ state: "detached" });

console.log("the download names the APIs, and has no key");
const [download] = await Promise.all([ann.waitForEvent("download"), button("Download").click()]);
await download.saveAs(ARCHIVE);
const files = execFileSync("tar", ["-xzOf", ARCHIVE], { encoding: "utf8" });
assert.match(files, /http:\/\/claude\/, with 0 of 2 requests left/);
assert.doesNotMatch(files, /hunter2|host\.docker/);

await browser.close();
api.close().closeAllConnections();
