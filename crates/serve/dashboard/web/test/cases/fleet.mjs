// Cases for node pools, reboots and rebalancing.

import { cell, inspect, open, pressAndConfirm, see, submit } from "../steps.mjs";

export async function fleet(page) {
  await open(page, "Fleet");
  await submit(page, "Create pool", { Name: "web", Provider: "playground", Minimum: "1", "Node labels": "tier=web" }, "Create");
  await cell(page, "machines", "running");
  await inspect(page, "Fleet");
  await submit(page, "Edit", { Maximum: "3" }, "Save");
  await cell(page, "node pools", "3");
  await submit(page, "Rebalance services", {}, "Rebalance services");
  await see(page, "0 tasks moved");
  await submit(page, "Reboot all nodes", {}, "Reboot all nodes");
  await see(page, "needs the setting reboot-command");
  await pressAndConfirm(page, "Remove", "Remove");
  await see(page, "No node pools.");
}
