// The Backups page leads back to before a loss, with a target in S3. `tests/tests/process/page_records.rs` runs it.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { dirname } from "node:path";
import { Worker } from "node:worker_threads";

import { inspect, launch, navigate, open, skep, until } from "./harness.mjs";

/** Runs a line as a user would paste it, in another zone than the browser's. */
const shell = (line) => execFileSync("sh", ["-ec", line], { encoding: "utf8", env: { ...process.env, TZ: "UTC", PATH: `${dirname(process.env.SKEP)}:${process.env.PATH}` } }).trim();
const fill = (text) => shell(`echo ${text} > note; tar c note | skep volume import data; skep backup now`);

// The CLI blocks this thread.
const bucket = new Worker(new URL("bucket.mjs", import.meta.url));
const [port] = await once(bucket, "message");
writeFileSync("login", "ann:sesame");
shell(`skep secret create s3 login; skep backup keygen -o backup.key > backup.pub
  skep backup enable s3://backups/prod --endpoint http://127.0.0.1:${port} --secret s3 --recipient backup.pub
  for name in default old; do skep store create shop/$name; skep store sql shop/$name 'CREATE TABLE t AS SELECT 7 AS n'; done`);
fill("first");
// The page's field has whole seconds.
const before = Math.ceil(Date.now() / 1000) * 1000 + 1000;
await until(() => Date.now() > before, /true/);
fill("second");
shell("skep store sql shop/default 'DELETE FROM t'; skep backup now; skep volume rm data; skep store rm shop/old");

const browser = await launch();
const page = await open(browser, skep("ui"), { viewport: { width: 1366, height: 900 }, timezoneId: "Asia/Kolkata" });
const toggle = (name) => page.getByRole("button", { name, exact: true }).click();
const command = page.locator(".restoring pre");
/** The time in Kolkata, as a field takes it. */
const local = (at) => new Date(at + 330 * 60_000).toISOString().slice(0, 19).replace(/:00$/, "");

console.log("removed items are listed, and times have their zone");
await until(() => skep("backup status --format {{.Name}}").split("\n").includes("data"), /false/);
await navigate(page, "Backups");
await page.getByText("s3://backups/prod").waitFor();
for (const name of ["data", "shop/old"]) {
  await page.getByRole("row", { name: new RegExp(`^${name} .* \\+05:30 .*back to .* \\+05:30 .*No longer backed up`) }).waitFor();
}

console.log("a store returns to a time before its rows were deleted");
await toggle("shop/default");
const field = page.getByLabel("Restore to (UTC+05:30)");
await field.fill(local(before - 86_400_000));
await page.getByRole("alert").filter({ hasText: "Choose a time from" }).waitFor();
await field.fill(local(before));
await command.filter({ hasText: `${local(before).replace("T", " ")}` }).waitFor();
await inspect(page, "backups-restore");
shell(`${await command.textContent()} --force`);
assert.match(shell("skep store sql --format json shop/default 'SELECT n FROM t'"), /"n": ?7/);
await toggle("shop/default");

console.log("a removed store returns with its last rows");
await toggle("shop/old");
await command.filter({ hasText: "shop/old" }).waitFor();
shell(await command.textContent());
assert.match(shell("skep store sql --format json shop/old 'SELECT n FROM t'"), /"n": ?7/);
await toggle("shop/old");

console.log("a removed volume returns as its first backup has it");
await toggle("data");
const choice = page.getByLabel("Restore to the backup of");
const first = await choice.locator("option").last().getAttribute("value");
await choice.selectOption(first);
await command.filter({ hasText: first }).waitFor();
shell(await command.textContent());
assert.equal(shell("skep volume export data | tar xO"), "first");
assert.match(skep("events --audit"), /remove volume "data"[^]*remove store shop\/old[^]*replace the data of store shop\/default[^]*restore volume "data"/);

console.log("a target that cannot be read is not called empty");
const status = await page.evaluate(async () => (await import("/poll.js")).get("/api/backups"));
const items = status.items.filter(({ removed }) => !removed).map((item) => ({ ...item, restorable: null, restore: null, faulty: false }));
await page.route("**/api/backups", (route) => route.fulfill({ json: { ...status, error: "the target is not responding", items } }));
await page.reload();
await toggle("shop/default");
await page.getByText("The manager cannot list its backups now.").waitFor();
assert.doesNotMatch(await page.locator("tbody").innerText(), /no backup\b/);
await browser.close();
await bucket.terminate();
