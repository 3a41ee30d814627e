// Cases that operate services, applications and nodes.

import { cell, check, findings, follow, inspect, key, LONG, open, press, pressAndConfirm, see, tab } from "../steps.mjs";

export async function promotion(page) {
  for (const [service, name, result] of [["aborted", "Abort update", "rollback completed"], ["promoted", "Promote", "update completed"]]) {
    await open(page, "Services");
    await follow(page, service);
    await see(page, "awaiting promotion");
    await press(page, name);
    await page.getByRole("dialog").getByRole("button", { name }).click();
    await see(page, result);
  }
}

export async function members(page) {
  await open(page, "Services");
  await follow(page, "ring");
  await tab(page, "Members");
  await cell(page, "members", "primary");
  await inspect(page, "Members");
  await pressAndConfirm(page, "Replace", "Replace");
  await tab(page, "Plans");
  await cell(page, "plans", "replace");
  await pressAndConfirm(page, "Start", "Start plan");
  await see(page, "exited with code 3");
  await inspect(page, "Plans");
  await pressAndConfirm(page, "Skip", "Skip step");
  await page.getByRole("row").filter({ hasText: "repair" }).getByText("complete").waitFor({ timeout: LONG });
  await open(page, "Volumes");
  await follow(page, "sized");
  await pressAndConfirm(page, "Take snapshot", "Take snapshot");
  await cell(page, "snapshots", /\d{8}T\d{6}Z/);
}

export async function storage(page) {
  const rows = (list, hasText) => page.getByRole("region", { name: list, exact: true }).locator("tbody tr").filter({ hasText });
  const row = (list, text) => rows(list, text).waitFor({ timeout: LONG });
  await open(page, "Volumes");
  await row("standby copies", /app_data-1.*(node1.*node2|node2.*node1).*5 s.*(ago|just now)/);
  await row("cluster volumes", /shared.*in use.*disks.*node\d/);
  await row("cluster volumes", /denied.*pending creation.*\[redacted\]/);
  const lines = await rows("cluster volumes", "denied").getByRole("cell").first().evaluate((name) => {
    const range = document.createRange();
    range.selectNodeContents(name);
    return range.getClientRects().length;
  });
  check(lines === 1, "a long message breaks the volume's name");
  await inspect(page, "Volumes");
  await open(page, "Nodes");
  await follow(page, "node1");
  await see(page, /of memory, 2\.15 GB of disk/);
  // One member's volume, and perhaps the standby copy of the other.
  await see(page, /0 B of memory, (268|537) MB of disk/);
  await open(page, "Services");
  await page.getByRole("link", { name: "app_db" }).click();
  await tab(page, "Members");
  await row("members", /db-2.*● ready.*replica.*node\d.*10\./);
  await tab(page, "Plans");
  await row("backups", /● complete.*replica-1, replica-2/);
  await pressAndConfirm(page, "Start", "Start plan");
  await rows("backups", /● complete/).nth(1).waitFor({ timeout: LONG });
  await pressAndConfirm(page, "Restore", "Restore");
  await row("plans", /^restore.*● complete/);
  await inspect(page, "Backups");
}

export async function work(page) {
  await open(page, "Services");
  await page.getByRole("link", { name: "shop_web" }).click();
  await press(page, "Scale");
  await page.getByLabel("Replicas").fill("3");
  await see(page, "gantry service scale shop_web=3");
  await page.getByRole("dialog").getByRole("button", { name: "Scale" }).click();
  await see(page, "3 of 3 running");
  await press(page, "Restart");
  await page.getByRole("dialog").getByRole("button", { name: "Restart" }).click();
  await see(page, "updating");
  await see(page, "3 of 3 running");
  // Each of the three replicas runs on a different node.
  for (const node of ["node2", "node3"]) {
    await page.getByRole("row").filter({ hasText: node }).filter({ hasText: "running" }).first().locator('[data-label="Container"] a').click();
    await page.getByRole("heading", { level: 1 }).filter({ hasText: "shop-web" }).waitFor();
    await see(page, node);
    await page.getByRole("tab", { name: "Terminal" }).click();
    await page.locator(".terminal .xterm-helper-textarea").waitFor();
    await see(page, /[#$] $/);
    await see(page, new RegExp(`^gantry --node ${node} exec -it shop-web\\S+ sh$`));
    await page.keyboard.type("echo one$((40 + 2))\n");
    await see(page, "one42");
    // Go back to the logs, then to the service.
    await page.goBack();
    await page.goBack();
    await page.getByRole("heading", { level: 1 }).filter({ hasText: "shop_web" }).waitFor();
  }
}

export async function deploy(page) {
  await open(page, "Services");
  await page.getByRole("link", { name: "Deploy" }).click();
  await page.getByLabel("Application name").fill("blog");
  await page.getByRole("textbox", { name: "Compose file" }).fill("services:\n  web:\n    image: sample:1\n    colour: red\n");
  await press(page, "Preview changes");
  await page.getByRole("status").filter({ hasText: /line 4|:4:/ }).waitFor({ timeout: LONG });
  await page.getByRole("textbox", { name: "Compose file" }).fill("services:\n  web:\n    image: sample:1\n");
  await press(page, "Preview changes");
  await see(page, "create service web");
  await inspect(page, "Deploy");
  await press(page, "Deploy");
  await see(page, "web: running");
  await open(page, "Services");
  await page.getByRole("link", { name: "blog_web" }).click();
  await press(page, "Remove");
  await page.getByRole("dialog").getByRole("button", { name: "Remove" }).click();
  await page.getByRole("link", { name: "blog_web" }).waitFor({ state: "detached" });
}

/** Stops, starts and removes the test application and all its resources. */
export async function remove(page) {
  await open(page, "Applications");
  await follow(page, "shop");
  const confirm = (name) => page.getByRole("dialog").getByRole("button", { name, exact: true }).click();
  await press(page, "Stop");
  await see(page, "gantry compose --project-name shop stop");
  await confirm("Stop");
  await press(page, "Start");
  await confirm("Start");
  await see(page, "2 of 2 services running");
  await press(page, "Remove");
  for (const text of ["2 services: shop_web, shop_worker", "1 network: shop_default", "1 release"]) await see(page, text);
  await page.getByLabel("Also remove 1 volume and all its data").check();
  await see(page, /^shop_data on node\d$/);
  await see(page, "gantry down --project-name shop --volumes");
  check((await findings(page)).length === 0, "the remove dialog has accessibility violations");
  await confirm("Remove");
  await page.getByRole("heading", { level: 1, name: "Applications" }).waitFor({ timeout: LONG });
  await page.getByRole("link", { name: "shop", exact: true }).waitFor({ state: "detached" });
  for (const name of ["Networks", "Volumes"]) {
    await open(page, name);
    check(!(await page.getByRole("main").innerText()).includes("shop_"), `${name} still lists the application's resources`);
  }
  await open(page, "Applications");
  await follow(page, "wiki");
  await press(page, "Stop");
  await see(page, "docker compose --project-name wiki stop  # on node2");
  await confirm("Stop");
  await see(page, "stopped");
  await press(page, "Remove");
  await see(page, "1 container: wiki-web-1");
  await confirm("Remove");
  await page.getByRole("link", { name: "wiki" }).waitFor({ state: "detached" });
}

/** Uses only the keyboard. */
export async function drain(page) {
  const title = (name) => page.getByRole("heading", { level: 1, name }).waitFor();
  const confirm = async (name) => {
    await key(page, "button", name);
    await page.getByRole("dialog").waitFor();
    await key(page, "button", name);
  };
  await title("Overview");
  await key(page, "link", "Nodes");
  await title("Nodes");
  await key(page, "link", "node2");
  await title("node2");
  await confirm("Drain");
  await see(page, "No tasks on this node.");
  await page.getByRole("dialog").waitFor({ state: "detached" });
  await confirm("Activate");
  await page.getByRole("button", { name: "Drain" }).waitFor();
  await page.getByRole("dialog").waitFor({ state: "detached" });
  await key(page, "link", "Resources");
  await title("Services");
  await key(page, "link", "shop_web");
  await key(page, "tab", "Tasks");
  await page.keyboard.press("ArrowLeft");
  await page.getByRole("heading", { name: "Spec (current)" }).waitFor();
}
