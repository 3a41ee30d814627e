// Cases for logging in and for failing over.

import { check, inspect, LONG, open, press, see } from "../steps.mjs";

/** One page connects through `gantry dashboard`, the other directly to the same manager. */
export async function loss(page) {
  await page.getByText("3 of 3").first().waitFor();
  const far = await page.context().newPage();
  await far.goto(`${process.env.FAR}#/nodes`);
  await far.getByLabel("Username").fill("admin");
  await far.getByLabel("Password").fill("correct horse");
  await press(far, "Log in");
  await see(far, "3 nodes");
  console.log("ready");
  // The suite kills the daemon that serves the page.
  const [next] = await Promise.all([far.waitForEvent("popup", { timeout: LONG }), press(far, "Switch to node3")]);
  await next.getByRole("heading", { level: 1, name: "Nodes" }).waitFor();
  await next.getByRole("navigation").getByText("node3").waitFor();
  if (process.env.SCREENSHOTS) await far.screenshot({ path: `${process.env.SCREENSHOTS}/silence.png` });
  await Promise.all([far.close(), next.close()]);
  await see(page, /^2 of 3$/);
  for (const text of ["Node node1 is not responding", "The other managers cannot reach node1"]) await see(page, text);
  await open(page, "Services");
}

export async function password(page, address) {
  await page.getByLabel("Username").fill("admin");
  await page.getByLabel("Password").fill("wrong");
  await press(page, "Log in");
  await see(page, "incorrect username or password");
  await inspect(page, "login");
  await page.getByLabel("Password").fill("correct horse");
  await press(page, "Log in");
  await page.getByRole("heading", { name: "Overview" }).waitFor();
  await press(page, "Log out");
  await page.getByLabel("Password").waitFor();
  check(address.startsWith("https://"), "the URL is not HTTPS");
}

/** Run by the `rbac` suite: carol logs in through the provider corp and can view one team's services. */
export async function provider(page) {
  await page.getByRole("button", { name: "Log in with corp" }).waitFor();
  if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/login.png` });
  await press(page, "Log in with corp");
  await see(page, "Logged in as carol");
  await see(page, "Your services and containers are healthy.");
  if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/overview-carol.png` });
  check(!page.url().includes("code="), "the authorization code is still in the URL");
  await open(page, "Services");
  await see(page, "of-a");
  check((await page.getByText("of-b").count()) === 0, "another team's service is shown");
  await page.getByRole("main").getByRole("link", { name: "of-a" }).first().click();
  await press(page, "Restart");
  await page.getByRole("dialog").getByRole("button", { name: "Restart" }).click();
  await see(page, "gantry user update carol --grant-add");
  if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/refusal.png` });
  await page.keyboard.press("Escape");
  await press(page, "Log out");
  await page.getByLabel("Password").waitFor();
}
