// Logs in to Django's admin site, submits a form and logs out:
// `node django_login.mjs ADDRESS HOST ENCODING HOST ENCODING`.

import assert from "node:assert";
import { createRequire } from "node:module";

// Unlike `import`, this searches NODE_PATH.
const { chromium } = createRequire(import.meta.url)("playwright-core");

const [address, ...sites] = process.argv.slice(2);
const args = ["--disable-background-networking", "--no-proxy-server", `--host-resolver-rules=MAP *.example ${address}`];
const browser = await chromium.launch({ executablePath: "/usr/bin/chromium", args });
const page = await browser.newPage({ ignoreHTTPSErrors: true });
const press = (name) => page.getByRole("button", { name, exact: true }).click();
try {
  for (const [host, encoding] of [sites.slice(0, 2), sites.slice(2)]) {
    const response = await page.goto(`https://${host}/admin/auth/group/add/`);
    assert.equal(await response.headerValue("content-encoding"), encoding);
    assert.equal(await page.evaluate(() => performance.getEntriesByType("navigation")[0].nextHopProtocol), "h2");
    await page.getByLabel("Username").fill("ada");
    await page.getByLabel("Password").fill("test");
    await press("Log in");
    // From here on, Chromium sends the session cookie and the CSRF cookie in separate fields.
    await page.locator("#id_name").fill("editors");
    await press("Save");
    await page.getByText("was added successfully").waitFor();
    await press("Log out");
    await page.getByRole("heading", { name: "Logged out" }).waitFor();
  }
} catch (error) {
  console.error(page.url(), await page.innerText("body"));
  throw error;
} finally {
  await browser.close();
}
