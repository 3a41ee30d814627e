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
  await see(page, /Found [1-9]\d* of/);
  await open(page, "Applications");
  await follow(page, "shop");
  await tab(page, "Usage");
  await curve(page, /^CPU: \d/);
  await page.getByRole("list", { name: "Marked events" }).getByText("release 2 succeeded").waitFor({ timeout: LONG });
  await inspect(page, "marked charts");
  // The first tenth of the chart is from before the cluster existed.
  for (const [from, to, found] of [[0.01, 0.1, /Found 0 of 0 lines/], [0.5, 0.99, /Found [1-9]\d* of/]]) {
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
