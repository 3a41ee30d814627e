// Cases that visit the pages and follow their links.

import { cell, check, curve, findings, follow, inspect, LONG, open, openNew, overhear, press, see, tab } from "../steps.mjs";

const PAGES = ["Overview", "Applications", "Databases", "Services", "Containers", "Nodes", "Traffic", "Ingress", "Networks", "Volumes", "Images", "Secrets", "Access", "Notifications", "Timeline", "Events"];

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
  await see(page, "Found 2 lines");
  const found = (await lines.allTextContents()).map((line) => line.split("ERROR ").pop()).sort();
  check(found.join() === "needle of 1,needle of 2", `unexpected search results: ${found}`);
  await page.getByLabel("Log level").selectOption("Errors");
  await page.getByLabel("Search logs").fill("");
  // Each error includes one stack trace line.
  await see(page, "Found 4 lines");
  check((await lines.count()) === 4, "non-error lines are shown");
  await page.getByLabel("Search logs").fill("tick");
  await see(page, "Found 0 lines");
  await page.getByLabel("Log level").selectOption("All levels");
  await see(page, /Found [1-9]\d* line/);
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

export async function pages(page) {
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
  check((await page.locator("#pages > ul > li").count()) <= 7, "the menu has more than seven sections");
  await openNew(page);
  await see(page, "From the catalog");
  await inspect(page, "New application");
  await page.getByLabel("Find anything").fill("SHOP");
  await page.keyboard.press("Enter");
  for (const kind of ["Application", "Service", "Container", "Volume", "Network"]) await cell(page, "results", kind);
  await inspect(page, "Search");
  await page.getByRole("link", { name: "shop_web", exact: true }).click();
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
}

/** Follows the links between detail pages. */
export async function things(page) {
  const heard = overhear(page);
  // Reload, because the live WebSocket opened before recording started.
  await page.getByRole("navigation").waitFor();
  await page.reload();
  await open(page, "Applications");
  await follow(page, "shop");
  await see(page, /^2, .* by root$/);
  for (const tab of ["Logs", "Usage", "Variables", "Data", "Deployments"]) {
    await page.getByRole("tab", { name: tab }).click();
    // The log combines both services.
    if (tab === "Logs") for (const text of [/^web\.\d/, /^worker\.\d/]) await see(page, text);
    if (tab === "Usage") await see(page, "CPU");
    if (tab === "Variables") await cell(page, "variables", "••••••");
    if (tab === "Data") await cell(page, "volumes", "shop_data");
    if (tab === "Deployments") await see(page, "2 releases");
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
}

export async function pods(page) {
  await open(page, "Containers");
  const rows = page.getByRole("region", { name: "pods", exact: true }).locator("tbody tr");
  await rows.filter({ hasText: /default.*web-node1.*main.*running/ }).waitFor({ timeout: LONG });
  await inspect(page, "Containers");
}

export async function hostile(page) {
  await open(page, "Containers");
  await page.getByRole("link", { name: "hostile" }).click();
  await see(page, "<img src=x onerror=");
  await page.getByRole("tab", { name: "Details" }).click();
  await see(page, "<script>");
  await open(page, "Applications");
  await follow(page, "<img src=x onerror=");
  await follow(page, "hostile");
  check(!(await page.evaluate(() => "hacked" in window)), "a script injected by a container ran in the page");
}

/** Renders a large cluster from mock data. */
export async function many(page, address) {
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
}
