// What hosts and visitors do in the tests of this directory. `tests/tests/process/workshop/bad_days.rs` starts them.

import { launch, open, skep, until } from "../harness.mjs";

export const browser = await launch("--host-resolver-rules=MAP *.test 127.0.0.1");
const OPTIONS = { viewport: { width: 1280, height: 720 }, ignoreHTTPSErrors: true };

export const button = (page, name) => page.getByRole("button", { name, exact: true });
export const code = (page) => page.locator(".area textarea");
/** Adds what the page reports instead to the error of a wait. */
const explained = (page) => async (cause) => {
  const texts = await page.locator("header .state, #said, dialog, [role=alert]").allTextContents();
  throw new Error(`the page says ${JSON.stringify(texts)}\n${skep("service ps --no-trunc ann_web")}${skep("service logs --tail 15 ann_web")}`, { cause });
};
export const state = (page, word) => page.locator("header .state", { hasText: word }).waitFor().catch(explained(page));
export const shows = (page, text) => page.frameLocator("iframe").getByText(text).waitFor();
export const said = (page, text) => page.locator("#said", { hasText: text }).waitFor().catch(explained(page));
export const alert = (page, text) => page.getByRole("alert").filter({ hasText: text });
export const seat = (host, name) => host.locator(".seats li", { has: host.getByRole("link", { name: `Code of ${name}` }) });
export const updated = (service) => until(() => skep(`service inspect -f {{.UpdateStatus.State}} ${service}`), /completed$/);

/** Opens `url` once the web UI serves it. */
export async function reach(url) {
  const page = await open(browser, "about:blank", OPTIONS);
  await until(() => page.goto(url).then((response) => response.status(), String), /^200/);
  return page;
}

/** An administrator's tab at `#/ADDRESS`. */
export async function hostAt(address) {
  const host = await reach(skep("ui"));
  await host.getByRole("link", { name: "Invitations" }).waitFor();
  await go(host, address);
  return host;
}

export const go = (page, address) => page.evaluate((hash) => (globalThis.location.hash = hash), `#/${address}`);

/** A new visitor's tab, with the editor of its running app. */
export async function join(link, name) {
  const page = await reach(link);
  await page.getByLabel("Name").fill(name);
  await page.keyboard.press("Enter");
  // The node may first compile the interpreter, for which only the whole test has a time limit.
  await page.locator(".apps").getByText("live").first().waitFor({ timeout: 0 });
  await page.getByRole("link", { name: "Edit the code" }).click();
  await state(page, "live");
  return page;
}

export async function save(page, text, outcome = "live") {
  await code(page).fill(text);
  await state(page, "unsaved");
  await button(page, "Save and deploy").click();
  await state(page, outcome);
}

export async function preview(page, path) {
  await page.getByLabel("Path of the preview").fill(path);
  await page.keyboard.press("Enter");
}

/** Confirms the dialog that a button opens, once it shows `effect`. */
export async function confirm(page, name, effect, action = name) {
  await button(page, name).click();
  await page.getByRole("dialog").getByText(effect).waitFor();
  await button(page.getByRole("dialog"), action).click();
}

export async function reset(host, name, service = `${name}_web`) {
  const effect = `service ${service} restarts with the starter's code`;
  await confirm(host, `Reset ${name}`, effect, "Reset");
  await said(host, effect);
}
