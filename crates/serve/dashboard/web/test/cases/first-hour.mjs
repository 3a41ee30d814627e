// The steps of docs/getting-started/browser.md.

import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import { cell, check, fillIn, follow, inspect, LONG, open, press, rows, screenshot, see, submit, tab } from "../steps.mjs";

const { env } = process;
const PASSWORD = "correct horse battery staple";

async function logIn(page, user, button = "Log in") {
  await page.getByLabel("Username").fill(user);
  await page.getByLabel("Password", { exact: true }).fill(PASSWORD);
  if (button === "Create user") await page.getByLabel("Repeat it").fill(PASSWORD);
  await press(page, button);
  await see(page, `Logged in as ${user}`);
}

/** Submits the open dialog, and expects an error at one field, which keeps its value. */
async function refusedAt(page, label, fields, error, verb = "Save") {
  await fillIn(page, fields, verb);
  const field = page.getByRole("dialog").getByLabel(label, { exact: true });
  await field.locator("..").getByRole("alert").filter({ hasText: error }).waitFor();
  check((await field.inputValue()) === fields[label] && (await field.getAttribute("aria-invalid")) === "true", `${label} is not marked`);
}

export async function firstAdministrator(first) {
  await see(first, "Create the first administrator");
  await logIn(first, "ada", "Create user");
  await see(first, "no certificates are ordered");
  await inspect(first, "Setup");
  await press(first, "Set up HTTPS");
  await refusedAt(first, "Email address", { "Email address": "ada", "ACME server": env.ACME_SERVER }, "expected an email address");
  await refusedAt(first, "Dashboard hostname", { "Email address": "ada@shop.example", "Dashboard hostname": "https://gantry.shop.example" }, "Leave out the scheme");
  await inspect(first, "an error at a field");
  await fillIn(first, { "Dashboard hostname": "typo.shop.example" }, "Save");
  await rows(first, "hostnames", /typo.*failed.*could not resolve/).waitFor({ timeout: LONG });
  await inspect(first, "a hostname without a certificate");
  await submit(first, "Set up HTTPS", { "Dashboard hostname": "gantry.shop.example" }, "Save");
  await cell(first, "hostnames", "ready");
  await screenshot(first, "setup");
  const [page] = await Promise.all([first.context().waitForEvent("page"), press(first, "Continue there")]);
  await see(page, "Logged in as ada");
  await see(first, "You can close this tab");

  // The hostname in use stays when another one is set.
  await submit(page, "Set up HTTPS", { "Dashboard hostname": "typo.shop.example" }, "Save");
  await cell(page, "hostnames", "typo.shop.example");
  await cell(page, "hostnames", "gantry.shop.example");
  await press(page, "Set up HTTPS");
  const limited = { "Dashboard hostname": "gantry.shop.example", "Who may open the dashboard there": "Only these networks" };
  await refusedAt(page, "Networks", { ...limited, Networks: "192.0.2.0/24" }, `your own address ${env.OUTSIDE}`);
  await fillIn(page, { Networks: env.OUTSIDE }, "Save");
  await page.locator(".facts").getByText(`${env.OUTSIDE}/32`).waitFor();

  await submit(page, "Set destination", { Destination: env.DESTINATION, Password: PASSWORD, "Repeat the password": PASSWORD }, "Save");
  await page.locator(".facts").getByText(env.DESTINATION).waitFor();
  await press(page, "Add a node");
  await refusedAt(page, "Address of this server", { "Address of this server": "192.0.2.99" }, "192.0.2.99", "Continue");
  await fillIn(page, { "Address of this server": env.SERVER }, "Continue");
  await see(page, new RegExp(`gantry swarm join --token SWMTKN-\\S+ ${env.SERVER}:2377`));
  await inspect(page, "the command that adds a node");
}

export async function firstApplication(page) {
  await logIn(page, "ada");
  await open(page, "Catalog");
  await follow(page, "etcd");
  await press(page, "Install");
  await see(page, "Installation complete", 4 * LONG);
  await open(page, "Git");
  const fields = { "Application name": "shop", "Repository URL": env.REPOSITORY, "Access token": env.TOKEN, "Webhook secret": "open-sesame" };
  for (const [label, value] of Object.entries(fields)) await page.getByLabel(label).fill(value);
  await page.getByText("More settings").click();
  await page.locator("[name=provider]").selectOption("gitea");
  // Only the webhook can cause the next deployment.
  await page.locator("[name=poll]").fill("0");
  await press(page, "Add and deploy");
  await cell(page, "environments", "deployed");
  await see(page, "https://gantry.shop.example/webhooks/shop");
}

export async function firstColleague(page) {
  const { promise: notified, resolve, reject } = Promise.withResolvers();
  const slack = createServer(async (request, response) => {
    const body = await text(request);
    response.end("ok");
    if (body.includes("The rollback of shop to release 1 by carol has succeeded")) resolve(body);
  });
  await new Promise((done) => slack.unref().listen(0, env.OUTSIDE, done));
  await logIn(page, "ada");
  await open(page, "Notifications");
  await press(page, "Add ntfy");
  await refusedAt(page, "Topic URL", { Name: "phone", "Topic URL": "ntfy.example.org/x" }, "expected a URL");
  await press(page, "Cancel");
  await submit(page, "Add Slack", { Name: "ops", "Webhook URL": `http://${env.OUTSIDE}:${slack.address().port}/hook`, Deployments: "all" }, "Save");
  await open(page, "Access");
  await tab(page, "Invitations");
  await submit(page, "Invite", { For: "Carol", Role: "deployer", "Applies to": "Team default" }, "Create link");
  const link = await page.getByRole("status").locator("code").first().innerText();
  check(link.startsWith("https://gantry.shop.example/#invitation="), link);

  const carol = await page.context().browser().newPage({ ignoreHTTPSErrors: true });
  await carol.goto(link);
  await logIn(carol, "carol", "Create user");
  await follow(carol, "shop");
  await tab(carol, "Deployments");
  await submit(carol, "Roll back", {}, "Roll back");
  setTimeout(() => reject(new Error("no notification has arrived")), LONG).unref();
  const message = await notified;
  check(message.includes("https://gantry.shop.example/#/timeline/shop"), message);
  slack.closeAllConnections();
  await open(carol, "Setup");
  await see(carol, "Only administrators");
}
