// Drives the panel in a real browser: `node browser.mjs CASE ADDRESS`. The system tests of the area `panel` run it.
// package.json pins Playwright to a version that still runs on Debian 12's Node.js 18.
//
// With SCREENSHOTS=FOLDER, some cases also take the pictures of the documentation.

import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { chromium } from "playwright-core";

const axe = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");
/** How long something may take that containers are started or stopped for. */
const LONG = 60_000;

const PAGES = ["Overview", "Applications", "Services", "Containers", "Nodes", "Traffic", "Networks", "Volumes", "Images", "Secrets", "Events"];

function check(holds, otherwise) {
  if (!holds) throw new Error(otherwise);
}

const see = (page, text, timeout = LONG) => page.getByText(text).first().waitFor({ timeout });
const press = (page, name) => page.getByRole("button", { name, exact: true }).first().click();

/** Opens a page by the menu. */
async function open(page, name) {
  await page.getByRole("navigation").getByRole("link", { name }).first().click();
  await page.getByRole("heading", { level: 1 }).filter({ hasText: name }).waitFor();
  // Lists come after the page.
  await page.getByText("Loading…").first().waitFor({ state: "detached", timeout: LONG });
}

/** What the rules of accessibility say about the page: all of them, or only some. */
async function findings(page, runOnly) {
  // The pages allow no scripts of others, but the debugger may run one. It is long, so each document gets it once.
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe);
  return page.evaluate(async (runOnly) => {
    const { violations } = await axe.run(document, { resultTypes: ["violations"], ...(runOnly && { runOnly }) });
    return violations.map((one) => `${one.id}: ${one.help}: ${one.nodes.map((node) => node.target).join(" ")}`);
  }, runOnly);
}

/** The dark changes nothing but colours. */
const COLOURS = ["color-contrast", "link-in-text-block"];

/** Looks at a page in the light, in the dark and on a telephone. */
async function inspect(page, name) {
  for (const [colorScheme, width] of [["light", 1280], ["dark", 1280], ["light", 390]]) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize({ width, height: 800 });
    const found = await findings(page, colorScheme === "dark" ? COLOURS : undefined);
    check(found.length === 0, `${name}, ${colorScheme}, ${width} points wide:\n${found.join("\n")}`);
    const isTooWide = await page.evaluate(() => document.documentElement.scrollWidth > document.documentElement.clientWidth);
    check(!isTooWide, `${name} is wider than ${width} points`);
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

/** Goes to a link or a button with the tab key, and presses the enter key there. */
async function key(page, role, name) {
  const target = await page.getByRole(role, { name, exact: true }).last().elementHandle();
  for (let presses = 0; !(await target.evaluate((own) => own === document.activeElement)); presses += 1) {
    check(presses < 60, `the tab key doesn't reach ${name}`);
    await page.keyboard.press("Tab");
  }
  check(await target.evaluate((own) => getComputedStyle(own).outlineStyle !== "none"), `nobody sees that ${name} has the focus`);
  await page.keyboard.press("Enter");
}

/** Notes all that the page is told from now on. */
function overhear(page) {
  const heard = [];
  page.on("response", (answer) => answer.url().includes("/api/") && answer.text().then((text) => heard.push(text), () => {}));
  page.on("websocket", (socket) => socket.on("framereceived", ({ payload }) => heard.push(String(payload))));
  return heard;
}

/** Each of the two tasks of `talker` has begun with an error, which 3000 lines have buried. Now it counts the seconds. */
async function logs(page) {
  const lines = page.locator(".log > div");
  const grows = async () => {
    const ticks = (await lines.filter({ hasText: "tick" }).allTextContents()).map((line) => Number(line.split(" ").pop()));
    await lines.filter({ hasText: new RegExp(`tick ${Math.max(0, ...ticks) + 2}$`) }).first().waitFor({ timeout: LONG });
  };
  await tab(page, "Log");
  await lines.filter({ hasText: "tick" }).first().waitFor({ timeout: LONG });
  await grows();
  check((await lines.filter({ hasText: "needle" }).count()) === 0, "the first lines are loaded anyway");
  await page.getByLabel("Search the log").fill("NEEDLE");
  await see(page, /Found 2 of 6\d{3} lines/);
  const found = (await lines.allTextContents()).map((line) => line.split("ERROR ").pop()).sort();
  check(found.join() === "needle of 1,needle of 2", `the search finds ${found}`);
  await page.getByLabel("Levels").selectOption("Errors");
  await page.getByLabel("Search the log").fill("");
  // With the line of the stack below each.
  await see(page, /Found 4 of 6\d{3} lines/);
  check((await lines.count()) === 4, "other lines than errors are shown");
  await page.getByLabel("Search the log").fill("tick");
  await see(page, "Found 0 of");
  await page.getByLabel("Levels").selectOption("All lines");
  await see(page, /Found [1-9]\d* of/);
  await grows();
  const all = await lines.allTextContents();
  check(new Set(all).size === all.length && all.every((line) => line.includes("tick")), `a search that goes on shows ${all}`);
}

/** Tasks that wait, that run, and that have replaced another. */
async function tasks(page) {
  const first = async (service) => {
    await open(page, "Services");
    await page.getByRole("link", { name: service }).click();
    await page.getByRole("region", { name: "tasks", exact: true }).getByRole("link", { name: "1", exact: true }).first().click();
    await page.getByRole("heading", { level: 1, name: `${service}.1` }).waitFor();
  };
  await first("nowhere");
  for (const text of ["pending", "no suitable node"]) await cell(page, "tasks", text);
  await tab(page, "Log");
  await see(page, "It has no container.");
  await first("shop_web");
  await cell(page, "tasks", "shutdown");
  await inspect(page, "task");
  if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/task.png` });
  await tab(page, "Specification");
  await see(page, "ContainerSpec.Env[COLOUR]");
  await first("talker");
  await tab(page, "Events");
  await cell(page, "events", "container start");
  await tab(page, "Log");
  await see(page, /tick \d+$/);
  await tab(page, "Usage");
  await curve(page, /^Processes: [1-9]/);
  await page.getByRole("main").getByRole("link", { name: /^[0-9a-f]{12}$/ }).click();
  await page.getByRole("heading", { level: 1, name: /^talker/ }).filter({ hasNotText: /^talker\.1$/ }).waitFor();
  await tab(page, "Usage");
  await curve(page, /^Size of volumes: [\d.]+ MB/);
  await page.getByRole("main").getByRole("link", { name: "notes" }).click();
  await page.getByRole("heading", { level: 1, name: "notes" }).waitFor();
  await page.getByLabel("Time").selectOption("Last day");
  await curve(page, /^Size of volumes: [\d.]+ [kM]B/);
}

const CASES = {
  async pages(page) {
    const shots = process.env.SCREENSHOTS;
    for (const name of PAGES) {
      await open(page, name);
      if (name === "Traffic") await see(page, "shop_worker calls shop_web");
      if (name === "Volumes") await cell(page, "volumes of services", "shop_data");
      if (name === "Overview") {
        await see(page, "All is well");
        // Nodes look at themselves every ten seconds.
        await page.getByRole("meter", { name: "Memory" }).nth(2).waitFor({ timeout: LONG });
      }
      const file = name.toLowerCase();
      if (shots && ["overview", "traffic"].includes(file)) await page.screenshot({ path: `${shots}/${file}.png` });
      await inspect(page, name);
    }
    await open(page, "Services");
    await page.getByRole("link", { name: "shop_web" }).click();
    for (const tab of ["Log", "Usage", "Specification", "Tasks"]) {
      await page.getByRole("tab", { name: tab }).click();
      if (tab === "Usage") {
        for (const span of ["Last day", "Last hour"]) {
          await page.getByLabel("Time").selectOption(span);
          // The worker calls it each second.
          for (const name of [/^Processor: \d/, /^Memory: [1-9]/, /^Network: [1-9]/, /^Disk: \d/, /^Processes: [1-9]/]) await curve(page, name);
        }
      }
      // Curves need some time to be worth a picture.
      if (tab === "Usage" && shots) await page.waitForTimeout(90_000);
      if (tab === "Specification") {
        const text = await page.locator("pre.document").innerText();
        check(text.includes("SHOP_PASSWORD=•") && !text.includes("hunter2"), "a password is shown");
      }
      const found = await findings(page);
      check(found.length === 0, `service, ${tab}:\n${found.join("\n")}`);
      if (shots && tab === "Usage") await page.screenshot({ path: `${shots}/service.png` });
    }
  },

  /** From each thing to the next by the links between them. */
  async things(page) {
    const heard = overhear(page);
    // The socket of the live picture was opened before anybody listened.
    await page.getByRole("navigation").waitFor();
    await page.reload();
    await open(page, "Applications");
    await follow(page, "shop");
    for (const tab of ["Log", "Usage", "Releases"]) {
      await page.getByRole("tab", { name: tab }).click();
      // Both services in one log.
      if (tab === "Log") for (const text of [/^web\.\d/, /^worker\.\d/]) await see(page, text);
      if (tab === "Usage") await see(page, "Processor");
      if (tab === "Releases") await see(page, "2 releases");
      await inspect(page, `application, ${tab}`);
    }
    await press(page, "Roll back");
    await see(page, "gantry rollback --project-name shop 1");
    await page.getByRole("dialog").getByRole("button", { name: "Roll back" }).click();
    await see(page, "3 releases");

    await page.getByRole("tab", { name: "Parts" }).click();
    await follow(page, "shop_web");
    await page.getByRole("tab", { name: "Specification" }).click();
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

    // Of a service outside applications, the managers keep the whole specification from before.
    await open(page, "Services");
    await follow(page, "alone");
    await page.getByRole("tab", { name: "Specification" }).click();
    for (const text of ["Labels.team", "Mode.Replicated.Replicas"]) await see(page, text);
    await page.getByLabel("to").selectOption("before the last change");
    check((await page.locator("pre.document").innerText()).includes('"Replicas": 1'), "the former specification has no mode");
    await press(page, "Roll back");
    await see(page, "gantry service rollback alone");
    await page.getByRole("dialog").getByRole("button", { name: "Roll back" }).click();
    await see(page, "1 of 1 run");
    await tab(page, "Events");
    await cell(page, "events", "replicas 2 → 1");

    await open(page, "Services");
    await page.getByRole("link", { name: "talker" }).click();
    await logs(page);
    await tasks(page);
    await open(page, "Nodes");
    await page.getByRole("link", { name: "node2" }).click();
    for (const text of ["zone=south", "Labels.zone"]) await see(page, text);
    check((await page.locator(".changes del").innerText()) === "north", "the node's former label is not shown");
    await inspect(page, "node");

    await open(page, "Services");
    await follow(page, "tidy");
    await see(page, "1 of 1 done");
    await open(page, "Services");
    await follow(page, "nightly");
    await see(page, "@yearly (UTC)");
    await page.getByRole("button", { name: "Run", exact: true }).click();
    await page.getByRole("dialog").getByRole("button", { name: "Run", exact: true }).click();
    await page.getByRole("button", { name: "Show run 1" }).click();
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
    await page.getByRole("dialog").getByRole("button", { name: /^Free/ }).click();
    await see(page, "are freed in the registry");
    await open(page, "Images");
    const waste = page.getByRole("row").filter({ hasText: "1 unused volume without a name" });
    await waste.getByRole("button").click();
    await see(page, "gantry volume prune");
    const free = page.getByRole("dialog").getByRole("button", { name: /^Free [\d.]+ MB$/ });
    const promised = (await free.innerText()).replace("Free ", "");
    await free.click();
    await see(page, `${promised} are freed on node1`);
    await waste.waitFor({ state: "detached" });

    await open(page, "Overview");
    await see(page, "Container broken keeps failing");
    await page.getByRole("img", { name: /broken path/ }).waitFor({ timeout: LONG });
    await see(page, /node[23].*node[23].*4789/);
    check((await page.locator(".paths line.broken").count()) === 1, "the map doesn't show one broken path");
    const broken = page.locator(".alerts li").filter({ hasText: "Container broken keeps failing" });
    await broken.getByRole("button", { name: "Silence" }).click();
    await see(page, "gantry alert silence ContainerFails/broken --duration 1h");
    await page.getByRole("dialog").getByRole("button", { name: "Silence" }).click();
    await broken.getByText("Silenced by").waitFor({ timeout: LONG });
    await inspect(page, "alerts");
    await follow(page, "Look at broken", "broken");

    const all = heard.join();
    check(all.includes('"Name":"door"') && all.includes('"Tasks":'), "the answers were not overheard");
    for (const form of ["open sesame", btoa("open sesame")]) check(!all.includes(form), "the browser was told a secret");
  },

  async work(page) {
    await open(page, "Services");
    await page.getByRole("link", { name: "shop_web" }).click();
    await press(page, "Scale");
    await page.getByLabel("Number of containers").fill("3");
    await see(page, "gantry service scale shop_web=3");
    await page.getByRole("dialog").getByRole("button", { name: "Scale" }).click();
    await see(page, "3 of 3 run");
    await press(page, "Restart");
    await page.getByRole("dialog").getByRole("button", { name: "Restart" }).click();
    await see(page, "updating");
    await see(page, "3 of 3 run");
    // Each of the three runs on another node.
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
      // From the terminal to the log, and from there to the service.
      await page.goBack();
      await page.goBack();
      await page.getByRole("heading", { level: 1 }).filter({ hasText: "shop_web" }).waitFor();
    }
  },

  async deploy(page) {
    await open(page, "Services");
    await page.getByRole("link", { name: "Deploy" }).click();
    await page.getByLabel("Name of the application").fill("blog");
    await page.getByLabel("File").fill("services:\n  web:\n    image: sample:1\n    colour: red\n");
    await press(page, "Show what will change");
    await see(page, /line 4|:4:/);
    await page.getByLabel("File").fill("services:\n  web:\n    image: sample:1\n");
    await press(page, "Show what will change");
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

  /** The application of the suite ends, begins again, and goes with all that it has. */
  async remove(page) {
    await open(page, "Applications");
    await follow(page, "shop");
    const confirm = (name) => page.getByRole("dialog").getByRole("button", { name, exact: true }).click();
    await press(page, "Stop");
    await see(page, "gantry compose --project-name shop stop");
    await confirm("Stop");
    await press(page, "Start");
    await confirm("Start");
    await see(page, "2 of 2 run");
    await press(page, "Remove");
    for (const text of ["2 services: shop_web, shop_worker", "1 network: shop_default", "1 release"]) await see(page, text);
    await page.getByLabel("Also 1 volume, with all that is in it").check();
    await see(page, /^shop_data on node\d$/);
    await see(page, "gantry down --project-name shop --volumes");
    check((await findings(page)).length === 0, "the question about a removal can't be used by everybody");
    await confirm("Remove");
    await page.getByRole("heading", { level: 1, name: "Applications" }).waitFor({ timeout: LONG });
    await page.getByRole("link", { name: "shop", exact: true }).waitFor({ state: "detached" });
    for (const name of ["Networks", "Volumes"]) {
      await open(page, name);
      check(!(await page.getByRole("main").innerText()).includes("shop_"), `${name} of the application stay`);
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

  /** By the keyboard alone. */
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
    await see(page, "No service has a task here.");
    await page.getByRole("dialog").waitFor({ state: "detached" });
    await confirm("Activate");
    await page.getByRole("button", { name: "Drain" }).waitFor();
    await page.getByRole("dialog").waitFor({ state: "detached" });
    await key(page, "link", "Services");
    await title("Services");
    await key(page, "link", "shop_web");
    await key(page, "tab", "Tasks");
    await page.keyboard.press("ArrowLeft");
    await page.getByRole("heading", { name: "Specification now" }).waitFor();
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
    check(!(await page.evaluate(() => "hacked" in window)), "a script of a container ran in the page");
  },

  /** One page comes by `gantry dashboard`, the other one from the address of the same manager. */
  async loss(page) {
    await page.getByText("3 of 3").first().waitFor();
    const far = await page.context().newPage();
    await far.goto(`${process.env.FAR}#/nodes`);
    await far.getByLabel("User").fill("admin");
    await far.getByLabel("Password").fill("correct horse");
    await press(far, "Log in");
    await see(far, "3 nodes");
    console.log("ready");
    // The suite kills the daemon that serves the page.
    const [next] = await Promise.all([far.waitForEvent("popup", { timeout: LONG }), press(far, "Go on at node3")]);
    await next.getByRole("heading", { level: 1, name: "Nodes" }).waitFor();
    await next.getByRole("navigation").getByText("node3").waitFor();
    if (process.env.SCREENSHOTS) await far.screenshot({ path: `${process.env.SCREENSHOTS}/silence.png` });
    await Promise.all([far.close(), next.close()]);
    await see(page, /^2 of 3$/);
    for (const text of ["Node node1 does not answer", "The other managers do not reach node1"]) await see(page, text);
    await open(page, "Services");
  },

  async password(page, address) {
    await page.getByLabel("User").fill("admin");
    await page.getByLabel("Password").fill("wrong");
    await press(page, "Log in");
    await see(page, "wrong user or password");
    await inspect(page, "log-in");
    await page.getByLabel("Password").fill("correct horse");
    await press(page, "Log in");
    await page.getByRole("heading", { name: "Overview" }).waitFor();
    await press(page, "Log out");
    await page.getByLabel("Password").waitFor();
    check(address.startsWith("https://"), "this is no TLS");
  },

  /** The suite `rights` runs this: carol of the provider corp may look at the services of one team. */
  async provider(page) {
    await page.getByRole("button", { name: "Log in with corp" }).waitFor();
    if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/login.png` });
    await press(page, "Log in with corp");
    await see(page, "Logged in as carol");
    await see(page, "the right read,kind=system is missing");
    if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/overview-carol.png` });
    check(!page.url().includes("code="), "the code stays in the address");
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

  /** A picture of a cluster of this size, sent by nobody but this file. */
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
    // A thousand tasks change in each of twenty pictures.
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
  check(errors.length === 0, `errors of the page: ${errors.join("; ")}`);
} catch (error) {
  if (process.env.FAILED) await page.screenshot({ path: process.env.FAILED }).catch(() => {});
  console.error(`${error.message}\n${(await page.locator("body").innerText().catch(() => "")).slice(0, 2000)}`);
  process.exitCode = 1;
}
await browser.close();
