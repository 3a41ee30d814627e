// Steps that the browser cases share.

import { readFileSync } from "node:fs";
import { createRequire } from "node:module";

const axe = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");
/** Timeout for steps that start or stop containers. */
export const LONG = 60_000;

export function check(holds, otherwise) {
  if (!holds) throw new Error(otherwise);
}

export const see = (page, text, timeout = LONG) => page.getByText(text).first().waitFor({ timeout });
export const press = (page, name) => page.getByRole("button", { name, exact: true }).first().click();

/** Waits until a field has this value. */
export const hasValue = async (field, value) => field.page().waitForFunction(([own, value]) => own.value === value, [await field.elementHandle(), value]);

/** Presses a button, then the named button of its dialog. */
export async function pressAndConfirm(page, button, name) {
  await press(page, button);
  await page.getByRole("dialog").getByRole("button", { name }).click();
}

/** The pages that the menu shows only while their section is open. */
const SECTIONS = {
  Overview: ["Timeline", "Events"], Applications: ["Git"], Nodes: ["Fleet"], Settings: ["Setup", "Access", "Ingress", "Notifications"],
  Resources: ["Services", "Containers", "Images", "Volumes", "Networks", "Traffic", "Secrets", "Other resources"],
};

/** Opens a page from the menu. */
export async function open(page, name) {
  const section = Object.keys(SECTIONS).filter((one) => SECTIONS[one].includes(name));
  for (const link of [...section, name]) await page.getByRole("navigation").getByRole("link", { name: new RegExp(`^${link}`) }).click();
  await page.getByRole("heading", { level: 1 }).filter({ hasText: name }).waitFor();
  // Lists load after the page renders.
  await page.getByText("Loading…").first().waitFor({ state: "detached", timeout: LONG });
}

/** Returns accessibility violations, for all rules or only those in `runOnly`. */
export async function findings(page, runOnly) {
  // The CSP blocks external scripts, so inject axe through the debugger. It is large, so do it once per document.
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe);
  return page.evaluate(async (runOnly) => {
    const { violations } = await axe.run(document, { resultTypes: ["violations"], ...(runOnly && { runOnly }) });
    return violations.map((one) => `${one.id}: ${one.help}: ${one.nodes.map((node) => node.target).join(" ")}`);
  }, runOnly);
}

/** Dark mode only changes colors. */
const COLOURS = ["color-contrast", "link-in-text-block"];

/** Checks a page in light mode, in dark mode and at phone width. */
export async function inspect(page, name) {
  for (const [colorScheme, width] of [["light", 1280], ["dark", 1280], ["light", 390]]) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize({ width, height: 800 });
    const found = await findings(page, colorScheme === "dark" ? COLOURS : undefined);
    check(found.length === 0, `${name}, ${colorScheme}, ${width} px wide:\n${found.join("\n")}`);
    const isTooWide = await page.evaluate(() => document.documentElement.scrollWidth > document.documentElement.clientWidth);
    check(!isTooWide, `${name} is wider than ${width} px`);
  }
  await page.setViewportSize({ width: 1280, height: 800 });
}

/** Follows a link to a page with this title, and inspects it. */
export async function follow(page, link, title = link) {
  const links = typeof link === "object" && "click" in link ? link : page.getByRole("main").getByRole("link", { name: link });
  await links.first().click();
  await page.getByRole("heading", { level: 1 }).filter({ hasText: title }).waitFor();
  await page.getByText("Loading…").first().waitFor({ state: "detached", timeout: LONG });
  await inspect(page, title);
}

export const tab = (page, name) => page.getByRole("tab", { name }).click();
export const curve = (page, name) => page.getByRole("img", { name }).first().waitFor({ timeout: LONG });
export const cell = (page, list, text) => page.getByRole("region", { name: list, exact: true }).getByRole("cell", { name: text }).first().waitFor({ timeout: LONG });

/** Tabs to a link or button and presses Enter. */
export async function key(page, role, name) {
  const target = await page.getByRole(role, { name, exact: true }).last().elementHandle();
  for (let presses = 0; !(await target.evaluate((own) => own === document.activeElement)); presses += 1) {
    check(presses < 60, `the tab key doesn't reach ${name}`);
    await page.keyboard.press("Tab");
  }
  check(await target.evaluate((own) => getComputedStyle(own).outlineStyle !== "none"), `${name} has no visible focus indicator`);
  await page.keyboard.press("Enter");
}

/** Records all subsequent API responses and WebSocket messages. */
export function overhear(page) {
  const heard = [];
  page.on("response", (answer) => answer.url().includes("/api/") && answer.text().then((text) => heard.push(text), () => {}));
  page.on("websocket", (socket) => socket.on("framereceived", ({ payload }) => heard.push(String(payload))));
  return heard;
}

/** Fills the open dialog's fields by label, and submits it. */
export async function fillIn(page, fields, verb) {
  const dialog = page.getByRole("dialog");
  for (const [label, value] of Object.entries(fields)) {
    const field = dialog.getByLabel(label, { exact: true });
    await ((await field.evaluate((own) => own.tagName)) === "SELECT" ? field.selectOption(value) : field.fill(value));
  }
  await dialog.getByRole("button", { name: verb, exact: true }).click();
}

/** Presses a button, submits its dialog, and waits for the dialog to close. */
export async function submit(page, button, fields, verb) {
  await (typeof button === "string" ? press(page, button) : button.click());
  await fillIn(page, fields, verb);
  await page.getByRole("dialog").waitFor({ state: "detached", timeout: LONG });
}

export const rows = (page, list, hasText) => page.getByRole("region", { name: list, exact: true }).locator("tbody tr").filter({ hasText });

export const editor = (page) => page.getByRole("textbox", { name: "Compose file" });
export const output = (page, hasText) => page.getByRole("status").filter({ hasText }).waitFor({ timeout: LONG });

export async function openNew(page) {
  await open(page, "Applications");
  await page.getByRole("link", { name: "New application" }).click();
}

export async function openEditor(page, application) {
  await open(page, "Applications");
  await page.getByRole("link", { name: application, exact: true }).click();
  await page.getByRole("link", { name: "Edit", exact: true }).click();
  await editor(page).waitFor();
}

/** Previews the editor's file, waits for `change` in the preview, and deploys it. */
export async function deploy(page, change) {
  await press(page, "Preview changes");
  await output(page, change);
  await press(page, "Deploy");
  await see(page, "Deployment complete");
}

/** Saves a documentation screenshot, if they were asked for. */
export async function screenshot(page, name) {
  if (!process.env.SCREENSHOTS) return;
  const size = page.viewportSize();
  await page.setViewportSize({ ...size, height: await page.evaluate(() => document.documentElement.scrollHeight) });
  await page.locator(".notes p").last().waitFor({ state: "detached" });
  // The editor measures its lines in the next frame.
  await page.evaluate(() => new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done))));
  await page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}.png` });
  await page.setViewportSize(size);
}
