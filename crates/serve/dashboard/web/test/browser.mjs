// Drives the dashboard in a real browser: `node browser.mjs CASE ADDRESS`. Run by the `dashboard` acceptance tests.
// package.json pins Playwright to a version that still runs on Debian 12's Node.js 18.
//
// With SCREENSHOTS=DIR, some cases also take the documentation screenshots.

import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { chromium } from "playwright-core";

const axe = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");
/** Timeout for steps that start or stop containers. */
const LONG = 60_000;

const PAGES = ["Overview", "Applications", "Services", "Containers", "Nodes", "Traffic", "Ingress", "Networks", "Volumes", "Images", "Secrets", "Events"];

function check(holds, otherwise) {
  if (!holds) throw new Error(otherwise);
}

const see = (page, text, timeout = LONG) => page.getByText(text).first().waitFor({ timeout });
const press = (page, name) => page.getByRole("button", { name, exact: true }).first().click();

/** Presses a button, then the named button of its dialog. */
async function pressAndConfirm(page, button, name) {
  await press(page, button);
  await page.getByRole("dialog").getByRole("button", { name }).click();
}

/** Opens a page from the menu. */
async function open(page, name) {
  await page.getByRole("navigation").getByRole("link", { name }).first().click();
  await page.getByRole("heading", { level: 1 }).filter({ hasText: name }).waitFor();
  // Lists load after the page renders.
  await page.getByText("Loading…").first().waitFor({ state: "detached", timeout: LONG });
}

/** Returns accessibility violations, for all rules or only those in `runOnly`. */
async function findings(page, runOnly) {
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
async function inspect(page, name) {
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
async function follow(page, link, title = link) {
  const links = typeof link === "object" && "click" in link ? link : page.getByRole("main").getByRole("link", { name: link });
  await links.first().click();
  await page.getByRole("heading", { level: 1 }).filter({ hasText: title }).waitFor();
  await page.getByText("Loading…").first().waitFor({ state: "detached", timeout: LONG });
  await inspect(page, title);
}

const tab = (page, name) => page.getByRole("tab", { name }).click();
const curve = (page, name) => page.getByRole("img", { name }).first().waitFor({ timeout: LONG });
const cell = (page, list, text) => page.getByRole("region", { name: list, exact: true }).getByRole("cell", { name: text }).first().waitFor({ timeout: LONG });

/** Tabs to a link or button and presses Enter. */
async function key(page, role, name) {
  const target = await page.getByRole(role, { name, exact: true }).last().elementHandle();
  for (let presses = 0; !(await target.evaluate((own) => own === document.activeElement)); presses += 1) {
    check(presses < 60, `the tab key doesn't reach ${name}`);
    await page.keyboard.press("Tab");
  }
  check(await target.evaluate((own) => getComputedStyle(own).outlineStyle !== "none"), `${name} has no visible focus indicator`);
  await page.keyboard.press("Enter");
}

/** Records all subsequent API responses and WebSocket messages. */
function overhear(page) {
  const heard = [];
  page.on("response", (answer) => answer.url().includes("/api/") && answer.text().then((text) => heard.push(text), () => {}));
  page.on("websocket", (socket) => socket.on("framereceived", ({ payload }) => heard.push(String(payload))));
  return heard;
}

/** Both `talker` tasks log an error, then 3000 lines, then one tick per second. */
async function logs(page) {
  const lines = page.locator(".log > div");
  const grows = async () => {
    const ticks = (await lines.filter({ hasText: "tick" }).allTextContents()).map((line) => Number(line.split(" ").pop()));
    await lines.filter({ hasText: new RegExp(`tick ${Math.max(0, ...ticks) + 2}$`) }).first().waitFor({ timeout: LONG });
  };
  await tab(page, "Logs");
  await lines.filter({ hasText: "tick" }).first().waitFor({ timeout: LONG });
  await grows();
  check((await lines.filter({ hasText: "needle" }).count()) === 0, "the oldest lines were loaded without a search");
  await page.getByLabel("Search logs").fill("NEEDLE");
  await see(page, /Found 2 of 6\d{3} lines/);
  const found = (await lines.allTextContents()).map((line) => line.split("ERROR ").pop()).sort();
  check(found.join() === "needle of 1,needle of 2", `unexpected search results: ${found}`);
  await page.getByLabel("Log level").selectOption("Errors");
  await page.getByLabel("Search logs").fill("");
  // Each error includes one stack trace line.
  await see(page, /Found 4 of 6\d{3} lines/);
  check((await lines.count()) === 4, "non-error lines are shown");
  await page.getByLabel("Search logs").fill("tick");
  await see(page, "Found 0 of");
  await page.getByLabel("Log level").selectOption("All levels");
  await see(page, /Found [1-9]\d* of/);
  await grows();
  const all = await lines.allTextContents();
  check(new Set(all).size === all.length && all.every((line) => line.includes("tick")), `unexpected lines while following a search: ${all}`);
}

/** Checks pending, running and replacement tasks. */
async function tasks(page) {
  const first = async (service) => {
    await open(page, "Services");
    await page.getByRole("link", { name: service }).click();
    await page.getByRole("region", { name: "tasks", exact: true }).getByRole("link", { name: "1", exact: true }).first().click();
    await page.getByRole("heading", { level: 1, name: `${service}.1` }).waitFor();
  };
  await first("nowhere");
  for (const text of ["pending", "no suitable node"]) await cell(page, "tasks", text);
  await tab(page, "Logs");
  await see(page, "This task has no container.");
  await first("shop_web");
  await cell(page, "tasks", "shutdown");
  await inspect(page, "task");
  if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/task.png` });
  await tab(page, "Spec");
  await see(page, "ContainerSpec.Env[COLOUR]");
  await first("talker");
  await tab(page, "Events");
  await cell(page, "events", "container start");
  await tab(page, "Logs");
  await see(page, /tick \d+$/);
  await tab(page, "Usage");
  await curve(page, /^Processes: [1-9]/);
  await page.getByRole("main").getByRole("link", { name: /^[0-9a-f]{12}$/ }).click();
  await page.getByRole("heading", { level: 1, name: /^talker/ }).filter({ hasNotText: /^talker\.1$/ }).waitFor();
  await tab(page, "Usage");
  await curve(page, /^Volume size: [\d.]+ MB/);
  await page.getByRole("main").getByRole("link", { name: "notes" }).click();
  await page.getByRole("heading", { level: 1, name: "notes" }).waitFor();
  await page.getByLabel("Time range").selectOption("Last 24 hours");
  await curve(page, /^Volume size: [\d.]+ [kM]B/);
}

const CASES = {
  async pages(page) {
    const shots = process.env.SCREENSHOTS;
    for (const name of PAGES) {
      await open(page, name);
      if (name === "Traffic") await see(page, "shop_worker connects to shop_web");
      if (name === "Volumes") await cell(page, "service volumes", "shop_data");
      if (name === "Overview") {
        await see(page, "No active alerts");
        // Nodes sample metrics every ten seconds.
        await page.getByRole("meter", { name: "Memory" }).nth(2).waitFor({ timeout: LONG });
      }
      const file = name.toLowerCase();
      if (shots && ["overview", "traffic"].includes(file)) await page.screenshot({ path: `${shots}/${file}.png` });
      await inspect(page, name);
    }
    await open(page, "Services");
    await page.getByRole("link", { name: "shop_web" }).click();
    for (const tab of ["Logs", "Usage", "Spec", "Tasks"]) {
      await page.getByRole("tab", { name: tab }).click();
      if (tab === "Usage") {
        for (const span of ["Last 24 hours", "Last hour"]) {
          await page.getByLabel("Time range").selectOption(span);
          // The worker sends a request every second.
          for (const name of [/^CPU: \d/, /^Memory: [1-9]/, /^Network: [1-9]/, /^Disk: \d/, /^Processes: [1-9]/]) await curve(page, name);
        }
      }
      // Collect enough chart data for a screenshot.
      if (tab === "Usage" && shots) await page.waitForTimeout(90_000);
      if (tab === "Spec") {
        const text = await page.locator("pre.document").innerText();
        check(text.includes("SHOP_PASSWORD=•") && !text.includes("hunter2"), "a password is shown");
      }
      const found = await findings(page);
      check(found.length === 0, `service, ${tab}:\n${found.join("\n")}`);
      if (shots && tab === "Usage") await page.screenshot({ path: `${shots}/service.png` });
    }
  },

  /** Follows the links between detail pages. */
  async things(page) {
    const heard = overhear(page);
    // Reload, because the live WebSocket opened before recording started.
    await page.getByRole("navigation").waitFor();
    await page.reload();
    await open(page, "Applications");
    await follow(page, "shop");
    for (const tab of ["Logs", "Usage", "Releases"]) {
      await page.getByRole("tab", { name: tab }).click();
      // The log combines both services.
      if (tab === "Logs") for (const text of [/^web\.\d/, /^worker\.\d/]) await see(page, text);
      if (tab === "Usage") await see(page, "CPU");
      if (tab === "Releases") await see(page, "2 releases");
      await inspect(page, `application, ${tab}`);
    }
    await press(page, "Roll back");
    await see(page, "gantry rollback --project-name shop 1");
    await page.getByRole("dialog").getByRole("button", { name: "Roll back" }).click();
    await see(page, "3 releases");

    await page.getByRole("tab", { name: "Workloads" }).click();
    await follow(page, "shop_web");
    await page.getByRole("tab", { name: "Spec" }).click();
    await page.getByLabel("From").selectOption("release 2");
    await see(page, "TaskTemplate.ContainerSpec.Env[COLOUR]");
    await inspect(page, "versions");

    await page.getByRole("tab", { name: "Tasks" }).click();
    await follow(page, "sample:1");
    await see(page, "Used by");
    await follow(page, /^shop-web/);
    await follow(page, /^shop_default/, "shop_default");
    await see(page, /^10\.\d+\.\d+\.\d+$/);
    await see(page, '"Driver": "overlay"');
    await follow(page, /^shop-worker/);
    await follow(page, /^shop_data/, "shop_data");
    for (const text of ["Mounted by 1 container", '"Name": "shop_data"']) await see(page, text);

    // For a standalone service, the managers keep the full previous spec.
    await open(page, "Services");
    await follow(page, "alone");
    await page.getByRole("tab", { name: "Spec" }).click();
    for (const text of ["Labels.team", "Mode.Replicated.Replicas"]) await see(page, text);
    await page.getByLabel("to").selectOption("previous");
    check((await page.locator("pre.document").innerText()).includes('"Replicas": 1'), "the previous spec has no mode");
    await press(page, "Roll back");
    await see(page, "gantry service rollback alone");
    await page.getByRole("dialog").getByRole("button", { name: "Roll back" }).click();
    await see(page, "1 of 1 running");
    await tab(page, "Events");
    await cell(page, "events", "replicas 2 → 1");

    await open(page, "Services");
    await page.getByRole("link", { name: "talker" }).click();
    await logs(page);
    await tasks(page);
    await open(page, "Nodes");
    await page.getByRole("link", { name: "node2" }).click();
    for (const text of ["zone=south", "Labels.zone"]) await see(page, text);
    check((await page.locator(".changes del").innerText()) === "north", "the node's previous label is not shown");
    await inspect(page, "node");

    await open(page, "Services");
    await follow(page, "tidy");
    await see(page, "1 of 1 completed");
    await open(page, "Services");
    await follow(page, "nightly");
    await see(page, "@yearly (UTC)");
    await page.getByRole("button", { name: "Run", exact: true }).click();
    await page.getByRole("dialog").getByRole("button", { name: "Run", exact: true }).click();
    await page.getByRole("button", { name: "View run 1" }).click();
    for (const text of ["succeeded", "dumped"]) await see(page, text);
    await open(page, "Secrets");
    await follow(page, "door");
    await see(page, "Used by 1 service");
    await open(page, "Secrets");
    await follow(page, "colours");
    await see(page, "sky = blue");
    check(!(await page.locator("body").innerText()).includes("hunter2"), "a password in a config is shown");

    await open(page, "Images");
    const registries = page.getByRole("region", { name: "registries" }).getByRole("row");
    await follow(page, registries.filter({ hasText: "node1" }).getByRole("link"), "127.0.0.1:5000");
    for (const text of ["repository push", "team/sample:1"]) await cell(page, "events", text);
    await press(page, "Clean up");
    await see(page, /^gantry registry gc --data \/\S+\/registry +# on node1$/);
    await page.getByRole("dialog").getByRole("button", { name: /^Reclaim/ }).click();
    await see(page, "reclaimed in the registry");
    await open(page, "Images");
    const waste = page.getByRole("row").filter({ hasText: "1 unused anonymous volume" });
    await waste.getByRole("button").click();
    await see(page, "gantry volume prune");
    const free = page.getByRole("dialog").getByRole("button", { name: /^Reclaim [\d.]+ MB$/ });
    const promised = (await free.innerText()).replace("Reclaim ", "");
    await free.click();
    await see(page, `${promised} reclaimed on node1`);
    await waste.waitFor({ state: "detached" });

    await open(page, "Overview");
    await see(page, "Container broken keeps failing");
    await page.getByRole("img", { name: /failed connection/ }).waitFor({ timeout: LONG });
    await see(page, /node[23].*node[23].*4789/);
    check((await page.locator(".paths line.broken").count()) === 1, "the map doesn't show one failed connection");
    const broken = page.locator(".alerts li").filter({ hasText: "Container broken keeps failing" });
    await broken.getByRole("button", { name: "Silence" }).click();
    await see(page, "gantry alert silence ContainerFails/broken --duration 1h");
    await page.getByRole("dialog").getByRole("button", { name: "Silence" }).click();
    await broken.getByText("Silenced by").waitFor({ timeout: LONG });
    await inspect(page, "alerts");
    await follow(page, "View broken", "broken");

    const all = heard.join();
    check(all.includes('"Name":"door"') && all.includes('"Tasks":'), "the responses were not recorded");
    for (const form of ["open sesame", btoa("open sesame")]) check(!all.includes(form), "a secret was sent to the browser");
  },

  async promotion(page) {
    for (const [service, name, result] of [["aborted", "Abort update", "rollback completed"], ["promoted", "Promote", "update completed"]]) {
      await open(page, "Services");
      await follow(page, service);
      await see(page, "awaiting promotion");
      await press(page, name);
      await page.getByRole("dialog").getByRole("button", { name }).click();
      await see(page, result);
    }
  },

  async members(page) {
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
  },

  async pods(page) {
    await open(page, "Containers");
    const rows = page.getByRole("region", { name: "pods", exact: true }).locator("tbody tr");
    await rows.filter({ hasText: /default.*web-node1.*main.*running/ }).waitFor({ timeout: LONG });
    await inspect(page, "Containers");
  },

  async storage(page) {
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
  },

  async work(page) {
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
      await page.getByRole("row").filter({ hasText: node }).filter({ hasText: "running" }).first().getByRole("link").last().click();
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
  },

  async deploy(page) {
    await open(page, "Services");
    await page.getByRole("link", { name: "Deploy" }).click();
    await page.getByLabel("Application name").fill("blog");
    await page.getByLabel("File").fill("services:\n  web:\n    image: sample:1\n    colour: red\n");
    await press(page, "Preview changes");
    await see(page, /line 4|:4:/);
    await page.getByLabel("File").fill("services:\n  web:\n    image: sample:1\n");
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
  },

  /** Stops, starts and removes the test application and all its resources. */
  async remove(page) {
    await open(page, "Applications");
    await follow(page, "shop");
    const confirm = (name) => page.getByRole("dialog").getByRole("button", { name, exact: true }).click();
    await press(page, "Stop");
    await see(page, "gantry compose --project-name shop stop");
    await confirm("Stop");
    await press(page, "Start");
    await confirm("Start");
    await see(page, "2 of 2 running");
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
  },

  /** Uses only the keyboard. */
  async drain(page) {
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
    await key(page, "link", "Services");
    await title("Services");
    await key(page, "link", "shop_web");
    await key(page, "tab", "Tasks");
    await page.keyboard.press("ArrowLeft");
    await page.getByRole("heading", { name: "Spec (current)" }).waitFor();
  },

  async hostile(page) {
    await open(page, "Containers");
    await page.getByRole("link", { name: "hostile" }).click();
    await see(page, "<img src=x onerror=");
    await page.getByRole("tab", { name: "Details" }).click();
    await see(page, "<script>");
    await open(page, "Applications");
    await follow(page, "<img src=x onerror=");
    await follow(page, "hostile");
    check(!(await page.evaluate(() => "hacked" in window)), "a script injected by a container ran in the page");
  },

  /** One page connects through `gantry dashboard`, the other directly to the same manager. */
  async loss(page) {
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
  },

  async password(page, address) {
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
  },

  /** Run by the `rbac` suite: carol logs in through the provider corp and can view one team's services. */
  async provider(page) {
    await page.getByRole("button", { name: "Log in with corp" }).waitFor();
    if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/login.png` });
    await press(page, "Log in with corp");
    await see(page, "Logged in as carol");
    await see(page, "the permission read,kind=system is missing");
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
  },

  /** Renders a large cluster from mock data. */
  async many(page, address) {
    const NODES = 100;
    const TASKS = 10_000;
    const node = (place) => ({ ID: `n${place}`, Name: `node${place}`, Addr: "", Role: "worker", Availability: "active", State: "ready", NanoCPUs: 4e9, MemoryBytes: 8e9, Leader: place === 0 });
    const service = (place) => ({ ID: `s${place}`, Name: `app${place}`, Image: "app:1", Mode: "replicated", Wanted: 50 });
    const task = (place, state = "running") => ({ ID: `t${place}`.padEnd(25, "x"), ServiceID: `s${place % 200}`, NodeID: `n${place % NODES}`, Slot: place, State: state, Desired: "running", Since: "2026-01-01T00:00:00Z", ContainerID: "c".repeat(64) });
    const all = (number, make) => Array.from({ length: number }, (_, place) => make(place));
    const first = JSON.stringify({ Here: { Name: "node0", NodeID: "n0", Version: "1", Swarm: "active/manager" }, Nodes: all(NODES, node), Services: all(200, service), Tasks: all(TASKS, (place) => task(place)) });
    let socket;
    await page.routeWebSocket(/\/live$/, (one) => {
      socket = one;
      one.send(first);
    });
    await page.goto(new URL("/", address).href);
    await page.getByText("100 of 100").waitFor();
    const timing = await page.evaluate(() => performance.getEntriesByType("paint").map((one) => `${one.name} ${Math.round(one.startTime)} ms`));
    // Send 20 updates of 1,000 tasks each.
    const frames = page.evaluate(() => new Promise((done) => {
      const gaps = [];
      let last = performance.now();
      const end = last + 5_000;
      const step = (now) => {
        gaps.push(now - last);
        last = now;
        if (now < end) requestAnimationFrame(step);
        else done(gaps);
      };
      requestAnimationFrame(step);
    }));
    for (let turn = 0; turn < 20; turn += 1) {
      socket.send(JSON.stringify({ Tasks: all(1_000, (place) => task(place * 10 + (turn % 10), turn % 2 ? "running" : "starting")) }));
      await new Promise((done) => setTimeout(done, 250));
    }
    const gaps = (await frames).sort((a, b) => a - b);
    console.log(`${timing.join(", ")}; while tasks change: median frame ${Math.round(gaps[gaps.length >> 1])} ms, 95 % below ${Math.round(gaps[Math.floor(gaps.length * 0.95)])} ms`);
  },
};

const [name, address] = process.argv.slice(2);
const executablePath = execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim();
const browser = await chromium.launch({ executablePath, args: ["--disable-quic", "--disable-background-networking"] });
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
