// Volumes, backups, tokens, the audit log and removal dialogs. `tests/tests/process/page_records.rs` has deployed the stack `shop`.

import assert from "node:assert/strict";

import { inspect, launch, navigate, open, skep } from "./harness.mjs";

const browser = await launch();
const admin = await open(browser, skep("ui"), { viewport: { width: 1366, height: 768 } });
const button = (within, name) => within.getByRole("button", { name, exact: true });
const dialog = admin.getByRole("dialog");

console.log("a volume is current, and its backup has a time and a command");
await navigate(admin, "Volumes");
await admin.getByRole("row", { name: /shop_data.*current/ }).waitFor();
await inspect(admin, "records-volumes");
await button(admin, "Remove shop_data").click();
await dialog.getByText("Needed by service shop_db (running), which prevents the removal").waitFor();
await admin.keyboard.press("Escape");
await navigate(admin, "Backups");
await admin.getByRole("row", { name: "shop_data" }).locator("time").waitFor();
await button(admin, "shop_data").press("Enter");
await admin.getByText(/^skep restore volume shop_data@\S+ --key-file backup.key$/).waitFor();
await inspect(admin, "records-backups");

console.log("a token is shown once, and a viewer gets no link to tokens");
await navigate(admin, "Tokens");
await admin.getByText("Create a token").press("Enter");
await admin.getByLabel("Name", { exact: true }).fill("vera");
await admin.keyboard.press("Enter");
const token = await admin.getByRole("region", { name: "New token" }).locator("pre").textContent();
await admin.getByRole("row", { name: /vera.*viewer/ }).waitFor();
await inspect(admin, "records-tokens");
process.env.SKEP_TOKEN = token;
const viewer = await open(browser, skep("ui"));
delete process.env.SKEP_TOKEN;
await navigate(viewer, "Volumes");
await viewer.getByRole("row", { name: "shop_data" }).waitFor();
assert.equal(await viewer.getByRole("link", { name: /Tokens|Audit/ }).or(button(viewer, "Remove shop_data")).count(), 0);
await navigate(admin, "Volumes");
await navigate(admin, "Tokens");
await button(admin, "Revoke vera").click();
assert.ok(!(await admin.content()).includes(token));
await dialog.getByText("The manager knows of nothing that needs it.").waitFor();
await button(dialog, "Revoke token").click();
await button(viewer, "Sign in").waitFor();

console.log("the audit log is filtered");
await navigate(admin, "Audit log");
await admin.getByRole("searchbox").fill("access vera");
await admin.getByText(/^2 of \d+$/).waitFor();
assert.deepEqual(await admin.locator("tbody li").allTextContents(), ["remove access vera", "create access vera"]);
await inspect(admin, "records-audit");

console.log("a dialog has the manager's answer, or says that there is none");
await admin.goto(admin.url().replace(/#.*/, `#/service/${skep("service inspect --format {{.ID}} shop_db")}`));
await button(admin, "Remove shop_db").click();
await dialog.getByText("Needed by service shop_web (its `depends_on` names shop_db)").waitFor();
await button(dialog, "Cancel").click();
await admin.route("**/api/needs?*", (route) => route.abort());
await button(admin, "Remove shop_db").click();
await dialog.getByText("The manager cannot tell who needs it: the manager is not responding").waitFor();
await browser.close();
