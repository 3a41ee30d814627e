// Cases for channels, the timeline, and the way from a chart to the logs.

import { cell, check, curve, follow, inspect, LONG, open, press, pressAndConfirm, rows, see, submit, tab } from "../steps.mjs";

/** Nothing listens at the channel's address. */
export async function channels(page) {
  await open(page, "Notifications");
  await submit(page, "Add Slack", { Name: "ops", "Webhook URL": "http://127.0.0.1:9/hooks/x7Kq2mVw9z", Deployments: "failed" }, "Save");
  await cell(page, "channels", "alerts and failed deployments");
  await press(page, "Test");
  await rows(page, "channels", /failed.*Connection refused/).waitFor({ timeout: LONG });
  check(!(await page.locator("body").innerText()).includes("x7Kq2mVw9z"), "the page shows the secret");
  await inspect(page, "Notifications");
  await submit(page, "Edit", { "Lowest severity": "critical" }, "Save");
  await cell(page, "channels", "critical alerts");
  await pressAndConfirm(page, "Remove", "Remove");
  await see(page, "No channels.");
}

/** `shop` has been deployed twice, and its worker logs every second. */
export async function timeline(page) {
  await open(page, "Timeline");
  await rows(page, "timeline", /deployment.*succeeded.*release 2 of shop/).waitFor({ timeout: LONG });
  await inspect(page, "Timeline");
  await rows(page, "timeline", "release 2 of shop").getByRole("link", { name: "Logs" }).click();
  await see(page, /Found [1-9]\d* line/);
  await open(page, "Applications");
  await follow(page, "shop");
  await tab(page, "Usage");
  await curve(page, /^CPU: \d/);
  await page.getByRole("list", { name: "Marked events" }).getByText("release 2 succeeded").waitFor({ timeout: LONG });
  await inspect(page, "marked charts");
  // The first tenth of the chart is from before the cluster existed.
  for (const [from, to, found] of [[0.01, 0.1, /Found 0 lines/], [0.5, 0.99, /Found [1-9]\d* line/]]) {
    await page.setViewportSize({ width: 1280, height: 800 });
    await tab(page, "Usage");
    const plot = page.locator(".u-over").first();
    await plot.hover();
    const { x, y, width } = await plot.boundingBox();
    await page.mouse.move(x + from * width, y + 20);
    await page.mouse.down();
    await page.mouse.move(x + to * width, y + 20, { steps: 5 });
    await page.mouse.up();
    await see(page, found);
  }
}

/** `site` has answered 500 in its first release. Then its node has crashed, and five releases have followed. */
export async function night(page) {
  await open(page, "Applications");
  await follow(page, "site");
  await tab(page, "Timeline");
  for (const event of [/node.*stopped responding/, /deployment.*succeeded.*release 6 of site/]) await rows(page, "timeline", event).first().waitFor({ timeout: LONG });
  await rows(page, "timeline", "HttpErrors").getByRole("link", { name: "Logs" }).first().click();
  await page.getByRole("log").getByText("ERROR the database is gone").first().waitFor({ timeout: LONG });
  await page.getByLabel("Regular expression").check();
  await page.getByLabel("Lines of context").selectOption("3");
  await page.getByLabel("Release").fill("1");
  await page.getByLabel("Search logs").fill("data.*gone$");
  await page.locator(".log > .context").getByText("connecting").first().waitFor({ timeout: LONG });
  await inspect(page, "search");
  await tab(page, "Domains");
  await page.getByRole("list", { name: "Marked events" }).getByText("HttpErrors").first().waitFor({ timeout: LONG });
  // The legend shows the values under the pointer.
  const chart = page.getByRole("img", { name: /^Errors/ }).first();
  await chart.hover();
  const { x, y, width } = await chart.locator(".u-over").boundingBox();
  const seen = new Set();
  for (let offset = Math.floor(width * 0.8); offset < width; offset++) {
    await page.mouse.move(x + offset, y + 20);
    seen.add(await chart.locator("..").innerText());
  }
  check([...seen].some((text) => /5xx\D{0,4}(?:[1-9]|0\.\d*[1-9])/.test(text)), `the chart lacks the errors: ${[...seen].join(" | ")}`);
}
