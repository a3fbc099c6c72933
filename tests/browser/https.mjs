// Opens two sites on three nodes in Chromium. `tests/tests/process/certificates.rs` starts it.

import assert from "node:assert/strict";
import { createHash, X509Certificate } from "node:crypto";
import { createRequire } from "node:module";

const { PACKAGES, CHAIN, HTTP_PORT, HOSTS } = process.env;
const { chromium } = createRequire(`${PACKAGES}/`)("playwright-core");

// Chromium has no flag that adds a root, so it trusts the key of pebble's intermediate.
const issuer = new X509Certificate(CHAIN.match(/-----BEGIN[^]*?END CERTIFICATE-----/g)[1]);
const pin = createHash("sha256").update(issuer.publicKey.export({ type: "spki", format: "der" })).digest("base64");

for (const node of ["127.0.0.1", "127.0.0.2", "127.0.0.3"]) {
  const rules = `--host-resolver-rules=MAP *.test ${node}, MAP * ~NOTFOUND`;
  const args = ["--no-sandbox", "--no-proxy-server", rules, `--ignore-certificate-errors-spki-list=${pin}`];
  const browser = await chromium.launch({ executablePath: "/usr/bin/chromium", args });
  const page = await browser.newPage();
  for (const host of HOSTS.split(" ")) {
    const response = await page.goto(`http://${host}:${HTTP_PORT}/`, { timeout: 120_000 });
    assert.match((await response.securityDetails()).issuer, /^Pebble/);
    assert.match(await response.text(), /^Hello from[^]*proto=https/);
    assert.equal(await page.evaluate(() => performance.getEntriesByType("navigation")[0].nextHopProtocol), "h2");
  }
  await browser.close();
}
