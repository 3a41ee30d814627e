// Cases for lists, for creating objects and for access control. `acceptance/tests/dashboard/forms.rs` checks their effects.

import { createHmac } from "node:crypto";
import { cell, check, fillIn, follow, inspect, LONG, open, press, rows, see, submit, tab } from "../steps.mjs";

const names = async (page, list) => (await rows(page, list).locator("td:first-child").allTextContents()).join();
const select = (page, name) => page.getByRole("checkbox", { name: `Select ${name}`, exact: true }).check();

/** The containers `a-2` and `a-10` have exited, and `zoo` is running. */
export async function lists(page) {
  await open(page, "Containers");
  const is = async (expected) => check((await names(page, "containers")) === expected, `expected ${expected}, got ${await names(page, "containers")}`);
  await rows(page, "containers", "a-2").waitFor();
  await is("zoo,a-10,a-2");
  await press(page, "Name");
  await is("a-2,a-10,zoo");
  await press(page, "Name");
  await is("zoo,a-10,a-2");
  await select(page, "zoo");
  await page.getByLabel("State of containers").selectOption("exited");
  await select(page, "all containers");
  await inspect(page, "containers");
  await submit(page, "Remove selected", {}, "Remove");
  await see(page, "No results.");
  await page.getByLabel("State of containers").selectOption("All states");
  await is("zoo");
  await submit(page, "Stop selected", {}, "Stop");
  await rows(page, "containers", "exited").waitFor();
}

export async function objects(page) {
  await open(page, "Secrets");
  await submit(page, "Create secret", { Name: "door", Value: "öffne dich", Labels: "team=a" }, "Create");
  await submit(page, "Create config", { Name: "colors", Content: "sky = grün\n" }, "Create");
  await rows(page, "secrets", "door").waitFor();
  await rows(page, "configs", "colors").waitFor();
  check((await names(page, "secrets")) === "door", "an internal record is listed");
  await open(page, "Volumes");
  for (const Name of ["kept", "dropped"]) await submit(page, "Create volume", { Name, Labels: "team=a" }, "Create");
  await select(page, "dropped");
  await submit(page, "Remove selected", {}, "Remove");
  await rows(page, "volumes", "dropped").waitFor({ state: "detached" });
  await open(page, "Ingress");
  await submit(page, "Add certificate", { Name: "site", "Certificate chain (PEM)": process.env.CERTIFICATE, "Private key (PEM)": process.env.KEY }, "Add");
  await rows(page, "certificates", "site").waitFor();
  await page.getByRole("link", { name: "https://site.test" }).waitFor();
  await inspect(page, "Ingress");
}

/** Backs up and restores the volume `notes` of the service `db`. */
export async function backup(page) {
  await open(page, "Volumes");
  await follow(page, "notes");
  await press(page, "Back up now");
  await see(page, "This stops the service");
  await fillIn(page, {}, "Back up");
  await rows(page, "backups", /● complete/).waitFor({ timeout: LONG });
}

export async function restore(page) {
  await open(page, "Volumes");
  await follow(page, "notes");
  await submit(page, "Restore", {}, "Restore");
}

/** Creates the administrator ada, and bob in a group. */
export async function users(page) {
  await open(page, "Access");
  await tab(page, "Users");
  await submit(page, "Create user", { Name: "ada", Password: "ada's long password" }, "Create");
  await tab(page, "Teams");
  await submit(page, "Create team", { Name: "a", Allowed: "use,kind=device,name=gpu" }, "Create");
  await cell(page, "teams", "kind=device");
  await tab(page, "Groups");
  await submit(page, "Create group", { Name: "a", Grants: "viewer,team=a" }, "Create");
  await submit(page, "Edit", { Grants: "deployer,team=a" }, "Save");
  await cell(page, "groups", "deployer");
  await tab(page, "Users");
  for (const Name of ["bob", "eve"]) await submit(page, "Create user", { Name, Groups: "a" }, "Create");
  const button = (user, name) => rows(page, "users", new RegExp(`^${user}`)).getByRole("button", { name });
  await submit(page, button("bob", "Edit"), { Grants: "read,kind=service" }, "Save");
  await submit(page, button("bob", "Set password"), { "New password": "bob's long password" }, "Change");
  await submit(page, button("eve", "Disable"), {}, "Disable");
  await cell(page, "users", "disabled");
  await inspect(page, "users");
  await submit(page, button("eve", "Remove"), {}, "Remove");
  await tab(page, "Tokens");
  await submit(page, "Create token", { Description: "CI", User: "bob", "Restrict to": "read" }, "Create");
  const token = await page.getByRole("status").locator("code").innerText();
  check(token.length > 20, "the token is not shown");
  await select(page, "CI");
  await inspect(page, "tokens");
  await submit(page, "Revoke selected", {}, "Revoke");
  await rows(page, "tokens", "CI").waitFor({ state: "detached" });
  await tab(page, "Audit log");
  await rows(page, "audit log", /user eve.*done/).first().waitFor();
  await inspect(page, "audit log");
  await page.getByLabel("Only this user").fill("nobody");
  await page.keyboard.press("Enter");
  await see(page, "No entries.");
}

/** Returns the code of RFC 6238 for a Base32 key. */
function oneTimeCode(key) {
  const bits = [...key].map((letter) => "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567".indexOf(letter).toString(2).padStart(5, "0")).join("");
  const step = Buffer.alloc(8);
  step.writeBigInt64BE(BigInt(Math.floor(Date.now() / 30_000)));
  const tag = createHmac("sha1", Buffer.from(bits.match(/.{8}/g).map((byte) => parseInt(byte, 2)))).update(step).digest();
  return String((tag.readUInt32BE(tag[19] & 15) & 0x7fffffff) % 1e6).padStart(6, "0");
}

/** The cluster has an administrator, and `shop` has two releases. An invited colleague rolls it back. */
export async function invitation(page) {
  await open(page, "Access");
  await tab(page, "Invitations");
  await submit(page, "Invite", { For: "Carol", Role: "deployer", "Applies to": "Application shop" }, "Create link");
  await cell(page, "invitations", "deployer,application=shop");
  await inspect(page, "invitations");
  const link = await page.getByRole("status").locator("code").first().innerText();
  const carol = await page.context().browser().newPage();
  const logIn = async (user, button) => {
    await carol.getByLabel("Username").fill(user);
    await carol.getByLabel("Password", { exact: true }).fill("carol's long password");
    if (button === "Create user") await carol.getByLabel("Repeat it").fill("carol's long password");
    await press(carol, button);
  };
  await carol.goto(link);
  await logIn("ada", "Create user");
  await see(carol, "the name ada is taken");
  await inspect(carol, "an invitation");
  await logIn("carol", "Create user");
  await follow(carol, "shop");
  await tab(carol, "Deployments");
  await submit(carol, "Roll back", {}, "Roll back");
  await see(carol, "3 releases");

  await open(carol, "Access");
  await press(carol, "Turn on one-time codes");
  await inspect(carol, "one-time codes");
  const code = oneTimeCode(await carol.getByRole("dialog").locator("code").innerText());
  await fillIn(carol, { Password: "wrong password", "Code from the app": code }, "Turn on");
  await see(carol, "incorrect username or password");
  await fillIn(carol, { Password: "carol's long password" }, "Turn on");
  const [recovery] = (await carol.getByText(/^\w{8}-\w{8}\s/).innerText()).split("\n");
  await press(carol, "Log out");
  await logIn("carol", "Log in");
  for (const [text, result] of [[code, "already used"], [recovery, "Logged in as carol"]]) {
    await carol.getByLabel("One-time code").fill(text);
    await press(carol, "Log in");
    await see(carol, result);
  }
  await carol.goto(link);
  await logIn("mallory", "Create user");
  await see(carol, "this invitation was already used");
}
