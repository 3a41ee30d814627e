// Cases for the catalog, for Git repositories and for rollbacks. The tests that run them check their effects.

import { cell, check, fillIn, follow, inspect, open, overhear, press, pressAndConfirm, rows, see, tab } from "../steps.mjs";

/** Returns the repository URL that the test added to the dashboard's address. */
const source = (address) => new URL(address).searchParams.get("source");

export async function catalogs(page, address) {
  await open(page, "Catalog");
  await cell(page, "templates", "postgres");
  for (const [name, url, result] of [["gone", `${source(address)}-gone`, "The catalog was not changed"], ["team", source(address), "team/hello"]]) {
    await page.getByLabel("Catalog name").fill(name);
    await page.getByLabel("Git URL").fill(url);
    await press(page, "Add catalog");
    await see(page, result);
  }
  await cell(page, "templates", "A page with a greeting");
  await inspect(page, "Catalog");
}

/** Run as root, after `catalogs`. */
export async function hostAccess(page) {
  await open(page, "Catalog");
  await page.getByLabel("Tag").selectOption("greeting");
  await rows(page, "templates", "postgres").waitFor({ state: "detached" });
  await follow(page, "team/greedy");
  await page.getByLabel("GREETING").fill("Hello");
  await page.getByLabel("HOST").fill("not a hostname");
  await press(page, "Install");
  await page.locator("label .error").filter({ hasText: "expected a hostname" }).waitFor();
  await page.getByLabel("HOST").fill("");
  await page.getByLabel("PORT").fill("8081");
  await press(page, "Install");
  await page.getByRole("listitem").filter({ hasText: "host-mount=/etc/passwd:ro" }).waitFor();
  await inspect(page, "a template that needs the host");
  await page.getByLabel("Allow this").check();
  await press(page, "Install");
  await see(page, "Installation complete");
}

/** The source is a private repository, and its URL has the credentials. */
export async function privateCatalog(page, address) {
  const { origin, pathname, username, password } = new URL(source(address));
  await open(page, "Catalog");
  for (const [label, value] of Object.entries({ "Catalog name": "team", "Git URL": origin + pathname, Username: username, "Access token": password })) await page.getByLabel(label).fill(value);
  await press(page, "Add catalog");
  await cell(page, "templates", "team/first");
  check((await page.getByLabel("Access token").inputValue()) === "", "the token is still in the form");
}

/** Run after `privateCatalog`, when the repository has another template. */
export async function updateCatalog(page, address) {
  await open(page, "Catalog");
  await pressAndConfirm(page, "Update", "Update");
  await see(page, "could not read Username");
  await inspect(page, "updating a catalog");
  await fillIn(page, { "Access token": new URL(source(address)).password }, "Update");
  await cell(page, "templates", "team/second");
}

/** Run as a limited user, after `catalogs`. */
export async function templates(page) {
  for (const [name, result] of [["team/greedy", "may not use the host"], ["team/hello", "Installation complete"]]) {
    await open(page, "Catalog");
    await follow(page, name);
    await page.getByLabel("MARK").selectOption("!");
    await page.getByLabel("GREETING").fill("Hello");
    await page.getByLabel("Application name").fill("hello");
    await press(page, "Install");
    await see(page, result);
  }
  await see(page, /password \(shown only once\): \w{64}/);
  await open(page, "Catalog");
  await follow(page, "etcd");
  await press(page, "Install");
  await see(page, "Installation complete");
  await see(page, "addons: {ETCD_URL: etcd}");
  await open(page, "Databases");
  await inspect(page, "Databases");
  await follow(page, "etcd");
  await press(page, "Show URL");
  await see(page, /http:\/\/app:\w{64}@etcd:2379/);
  await inspect(page, "an add-on");
  await page.getByLabel("memory").fill("300m");
  await press(page, "Apply");
  await see(page, "The add-on was updated");
  await press(page, "Rotate password");
  await page.getByRole("dialog").getByRole("button", { name: "Rotate", exact: true }).click();
  await see(page, "has a new password");
  await press(page, "Remove");
  await page.getByRole("dialog").getByRole("button", { name: "Remove", exact: true }).click();
  await see(page, "No add-ons");
}

/** Run as a limited user. The repository `other` belongs to root. */
export async function git(page, address) {
  const heard = overhear(page);
  await open(page, "Git");
  await see(page, "No application is deployed from Git");
  await inspect(page, "Git");
  await page.getByLabel("Application name").fill("shop");
  await page.getByLabel("Webhook secret").fill("open-sesame");
  await page.getByLabel("Repository URL").fill("file:///etc");
  await press(page, "Add and deploy");
  await see(page, "expected a URL");
  await page.locator("[name=url]:invalid:focus").waitFor();
  await page.getByLabel("Repository URL").fill(source(address));
  await page.getByLabel("Branch", { exact: true }).fill("missing");
  await press(page, "Add and deploy");
  await see(page, "the repository has no branch missing");
  // The application has a page before it has services.
  await open(page, "Applications");
  await follow(page, "shop");
  await page.getByRole("list", { name: "Failures" }).getByText("has no branch missing").waitFor();
  await tab(page, "Settings");
  await page.getByLabel("Branch", { exact: true }).fill("main");
  await press(page, "Save and deploy");
  await see(page, "1 of 1 service running");
  await tab(page, "Deployments");
  await see(page, "as release 1");
  await inspect(page, "an application from Git");
  await open(page, "Git");
  await follow(page, "shop");
  await cell(page, "environments", "deployed");
  await see(page, "/webhooks/shop");
  await inspect(page, "a repository");
  await pressAndConfirm(page, "Redeploy", "Redeploy");
  await see(page, "nothing has changed");
  await cell(page, "environments", "deployed");
  await pressAndConfirm(page, "Remove", "Remove");
  await see(page, "No application is deployed from Git");
  await open(page, "Secrets");
  await cell(page, "secrets", "shop_webhook");
  check((await rows(page, "secrets", "shop_webhook").count()) === 1, "a failed attempt left its secret");
  check(heard.every((text) => !text.includes("open-sesame") && !text.includes(btoa("open-sesame"))), "the secret was sent back");
}

/** Run as root. The repositories belong to other users. */
export async function takeOver(page) {
  for (const name of ["kept", "taken"]) {
    await open(page, "Git");
    await follow(page, name);
    await page.getByLabel("Maximum number of previews").fill("2");
    await page.getByLabel("instead of those of").setChecked(name === "taken");
    await press(page, "Save and deploy");
    await see(page, `Saved ${name}`);
  }
}

/** The second release of `shop` has taken a snapshot, and its volume has no backups. */
export async function rollbackWithData(page) {
  await open(page, "Applications");
  await follow(page, "shop");
  await tab(page, "Deployments");
  await press(page, "Roll back with data");
  await see(page, "gantry rollback --with-data --project-name shop 1");
  await inspect(page, "a rollback with data");
  await page.getByRole("dialog").getByRole("button", { name: "Roll back" }).click();
  await see(page, "3 releases");
  await page.getByRole("dialog").waitFor({ state: "hidden" });
  await open(page, "Volumes");
  await see(page, "Last verified");
  await inspect(page, "the coverage of backups");
}

/** The server was recovered with the service `notes`, whose volume had no backup. */
export async function recovery(page) {
  await open(page, "Volumes");
  await see(page, "volume notes has no backup");
  await inspect(page, "a recovery");
  await press(page, "Confirm recovery");
  await see(page, "gantry backup confirm --recovery");
  await page.getByRole("dialog").getByRole("button", { name: "Confirm", exact: true }).click();
  await page.getByRole("button", { name: "Confirm recovery" }).waitFor({ state: "hidden" });
}
