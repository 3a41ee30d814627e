// Drives the dashboard in a real browser: `node browser.mjs CASE ADDRESS`. Run by the `dashboard` acceptance tests.
// A case is a function that a file in `cases` exports.
//
// With SCREENSHOTS=DIR, some cases also take the documentation screenshots.

import { execFileSync } from "node:child_process";
import { readdirSync } from "node:fs";
import { chromium } from "playwright-core";
import { check } from "./steps.mjs";

const files = readdirSync(new URL("cases", import.meta.url));
const CASES = Object.assign({}, ...(await Promise.all(files.map((file) => import(`./cases/${file}`)))));

const [name, address] = process.argv.slice(2);
const executablePath = execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim();
const resolver = process.env.HOST_RULES ? ["--no-proxy-server", `--host-resolver-rules=${process.env.HOST_RULES}`] : [];
const browser = await chromium.launch({ executablePath, args: ["--disable-quic", "--disable-background-networking", ...resolver] });
const context = await browser.newContext({ viewport: { width: 1280, height: 800 }, ignoreHTTPSErrors: true, reducedMotion: "reduce" });
context.setDefaultTimeout(20_000);
const page = await context.newPage();
const errors = [];
page.on("pageerror", (error) => errors.push(error.message));
try {
  await page.goto(address);
  await CASES[name](page, address);
  check(errors.length === 0, `page errors: ${errors.join("; ")}`);
} catch (error) {
  if (process.env.FAILED) await page.screenshot({ path: process.env.FAILED }).catch(() => {});
  console.error(`${error.message}\n${(await page.locator("body").innerText().catch(() => "")).slice(0, 2000)}`);
  process.exitCode = 1;
}
await browser.close();
