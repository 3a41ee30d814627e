// Cases that edit applications and services. `acceptance/tests/dashboard/forms.rs` checks their effects.

import { check, curve, deploy, editor, fillIn, inspect, LONG, open, openEditor, output, overhear, press, rows, screenshot, see, submit, tab } from "../steps.mjs";

const text = async (page) => (await editor(page).locator(".cm-line").allTextContents()).join("\n");

/** Edits `shop`, which `gantry up` deployed from a single file with a variable and a secret. */
export async function edit(page) {
  await page.getByRole("heading", { name: /alert|Status unknown/i }).first().waitFor();
  const loaded = () => page.evaluate(() => performance.getEntriesByType("resource").some(({ name }) => /\/deploy-\w+\.js$/.test(name)));
  check(!(await loaded()), "the first page loads the editor");
  const heard = overhear(page);
  await openEditor(page, "shop");
  check(await loaded(), "the editor has no script of its own");
  const original = await text(page);
  check(original.startsWith("# The shop") && original.includes("${COLOR}"), `the file is not as it was written:\n${original}`);
  check((await page.getByLabel("COLOR").inputValue()) === "red", "the variable has no value");
  await press(page, "Preview changes");
  await output(page, /^keep +service web\s*$/);

  await editor(page).fill("services:\n  web:\n    imag: a\n    ports: 80\n    x-gantry: {hots: a}\n");
  for (const problem of ["Line 3: services.web.imag: unknown key", "Line 4: services.web.ports: expected a list", "Line 5: services.web.x-gantry.hots: unknown key"]) await see(page, problem);
  await editor(page).fill("services:\n  web:\n    x-gantry:\n      ");
  await page.keyboard.type("stick");
  await page.getByRole("option", { name: "sticky" }).waitFor();
  await page.keyboard.press("Escape");
  await openEditor(page, "shop");
  check((await text(page)).endsWith("stick"), "the edit was lost on the way through another page");
  await press(page, "Discard changes");
  await editor(page).getByText("# The shop").waitFor();

  await page.getByLabel("COLOR").fill("blue");
  await submit(page, "Add variable", { Name: "SIZE", Value: "large $5" }, "Add");
  await submit(page, "Add secret", { Name: "token", Value: "second secret" }, "Add");
  await submit(page, "Edit domains of web", { Hostnames: "shop.test, www.shop.test" }, "Set");
  await submit(page, "Add alert rule", { "Alert name": "LongQueue", "Metrics port": "9090", Condition: "queue > 5", "Pending period": "0s" }, "Add rule");
  await press(page, "Preview changes");
  await output(page, "environment.COLOR: red -> blue");
  await page.getByRole("textbox", { name: "Differences" }).locator(".cm-changedLine").filter({ hasText: "www.shop.test" }).waitFor();
  await inspect(page, "editor");
  await screenshot(page, "editor");
  await press(page, "Deploy");
  await see(page, "Deployment complete");
  await output(page, "web is available at http://shop.test, http://www.shop.test");

  await openEditor(page, "shop");
  check((await text(page)).startsWith("# The shop"), "the comment is lost");
  for (const secret of ["key unchanged", "token unchanged"]) await see(page, secret);
  for (const secret of ["open sesame", "second secret"]) check(!heard.join().includes(secret), "a secret was sent to the browser");
  check(heard.join().includes("# The shop"), "the responses were not recorded");
}

/** Replaces a secret of `shop`, and looks at its address, requests and alerts. */
export async function observe(page) {
  await openEditor(page, "shop");
  await submit(page, "Set value of key", { Value: "rotated" }, "Set");
  await deploy(page, "update service web");
  await page.getByRole("link", { name: "shop", exact: true }).click();
  await page.locator(".facts > :first-child").getByRole("link", { name: "http://shop.test" }).waitFor();
  await tab(page, "Domains");
  await rows(page, "routes", /http:\/\/shop\.test.*[1-9][\d.]*\/s.*% *[\d.]+ ms/).waitFor({ timeout: LONG });
  check(!(await rows(page, "routes", "www.shop.test").innerText()).includes("/s"), "a route has the requests of another");
  for (const name of [/^Request rate: [\d.]*[1-9]/, /^Errors: [\d.]*[1-9]/, /^Latency: \d/]) await curve(page, name);
  await inspect(page, "domains");
  // Collect enough chart data for a screenshot.
  if (process.env.SCREENSHOTS) await page.waitForTimeout(90_000);
  await screenshot(page, "requests");
  await tab(page, "Workloads");
  await page.getByRole("link", { name: "shop_web" }).click();
  await tab(page, "Alerts");
  await rows(page, "alert rules", /LongQueue.*firing/).waitFor({ timeout: LONG });
}

/** Edits `built`, whose project has a build, an environment file, and a secret and a config in files. */
export async function built(page) {
  await openEditor(page, "built");
  await press(page, "Preview changes");
  await output(page, /^keep +service web\s*$/);
  await submit(page, "Add variable", { Name: "EDITED", Value: "yes" }, "Add");
  await deploy(page, "environment.EDITED");
  await page.getByRole("link", { name: "built", exact: true }).click();
  // No registry has the built image, so it must be reused.
  await submit(page, "Pull and redeploy", {}, "Pull and redeploy");
  await tab(page, "Deployments");
  await rows(page, "releases", /^1/).getByRole("button", { name: "Build log" }).click();
  await see(page, "compiled 42");
  await inspect(page, "releases");
}

/** Changes every field of the service `alone`. */
export async function update(page) {
  await open(page, "Services");
  await page.getByRole("link", { name: "alone" }).click();
  await press(page, "Update");
  const environment = await page.getByLabel("Environment").inputValue();
  check(environment === 'DB_PASSWORD=••••••\nLINES="a\\nb"', `unexpected environment: ${environment}`);
  await fillIn(page, { "Published ports": "eighty" }, "Update");
  await see(page, 'Invalid port "eighty"');
  await inspect(page, "update form");
  await fillIn(page, {
    Command: "sleep\n600", Environment: `${environment.replace('b"', 'c"')}\nMODE=fast`, Domains: "alone.test", "Published ports": "8099:80", "CPU limit": "0.5",
    "Memory limit (MiB)": "64", "Placement constraints": "node.role==manager", "Service labels": "tier=front",
  }, "Update");
  await page.getByRole("link", { name: "http://alone.test" }).waitFor();
  await tab(page, "Alerts");
  await press(page, "Add alert rule");
  for (const [Condition, error] of [["rate(x[5m]) > 1", "Range selectors"], ['x{a=~"[45].."} > 1', "Regular expressions"]]) {
    await fillIn(page, { "Alert name": "Typo", "Metrics port": "80", Condition }, "Add rule");
    await see(page, error);
  }
  await fillIn(page, { Condition: "queue is long" }, "Add rule");
  await see(page, "label gantry.alert.Typo: expected a rule such as");
  await submit(page, rows(page, "alert rules", "Typo").getByRole("button"), {}, "Remove");
  await see(page, "No rules over");
}

/** Logs in as bob, who may only deploy what belongs to team a. */
export async function limited(page) {
  await press(page, "Log out");
  await page.getByLabel("Username").fill("bob");
  await page.getByLabel("Password").fill("bob's long password");
  await press(page, "Log in");
  await see(page, "Logged in as bob");
  await page.evaluate(() => (location.hash = "#/deploy"));
  await page.getByLabel("Application name").fill("blog");
  await editor(page).fill("services:\n  web:\n    image: sample:1\n    privileged: true\n");
  await press(page, "Preview changes");
  await output(page, "the permission use,kind=privileged");
  await editor(page).fill("services:\n  web:\n    image: sample:1\n");
  await submit(page, "Add secret", { Name: "key", Value: "of bob" }, "Add");
  await deploy(page, "create service web");
  await openEditor(page, "blog");
  await submit(page, "Add variable", { Name: "LD_PRELOAD", Value: "/none.so" }, "Add");
  await deploy(page, "environment.LD_PRELOAD");

  // Bob may view `shop`, but not read its file.
  await open(page, "Applications");
  await page.getByRole("link", { name: "shop", exact: true }).click();
  await page.getByRole("link", { name: "Edit", exact: true }).click();
  await page.getByRole("alert").filter({ hasText: "the permission update" }).waitFor();
  await open(page, "Services");
  await page.getByRole("link", { name: "shop_web" }).click();
  await press(page, "Update");
  await fillIn(page, { "CPU limit": "1" }, "Update");
  await page.getByRole("dialog").getByRole("alert").filter({ hasText: "the permission update" }).waitFor();
  await page.keyboard.press("Escape");

  await open(page, "Secrets");
  await submit(page, "Create secret", { Name: "of-bob", Value: "x" }, "Create");
  await open(page, "Volumes");
  await submit(page, "Create volume", { Name: "of-bob" }, "Create");
  await open(page, "Access");
  await submit(page, "Create token", { Description: "laptop" }, "Create");
  await rows(page, "tokens", "laptop").waitFor();
  await press(page, "Create token");
  await fillIn(page, { Description: "stolen", User: "ada" }, "Create");
  await page.getByRole("dialog").getByRole("alert").filter({ hasText: "permission" }).waitFor();
  await page.keyboard.press("Escape");
  for (const name of ["Users", "Audit log"]) {
    await tab(page, name);
    await page.getByRole("alert").filter({ hasText: "permission" }).waitFor();
  }
  await press(page, "Change password");
  await fillIn(page, { "Current password": "bob's long password", "New password": "another long password" }, "Change");
  await page.getByLabel("Username").fill("bob");
  await page.getByLabel("Password").fill("another long password");
  await press(page, "Log in");
  await see(page, "Logged in as bob");
}
