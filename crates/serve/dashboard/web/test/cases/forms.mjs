// Cases for the forms of everyday work. `acceptance/tests/dashboard/forms.rs` checks their effects.

import { readFileSync } from "node:fs";
import { cell, check, deploy, editor, fillIn, hasValue, inspect, LONG, open, openEditor, openNew, overhear, press, rows, see, submit, tab } from "../steps.mjs";

const link = (page, name) => page.getByRole("main").getByRole("link", { name, exact: true }).first().click();
const CREDENTIALS = "Registry credentials";

async function visit(page, list, name) {
  await open(page, list);
  await link(page, name);
}

/** Submits a dialog, expects an error, and closes the dialog. */
async function refused(page, button, fields, verb, hasText) {
  await press(page, button);
  await fillIn(page, fields, verb);
  await page.getByRole("dialog").getByRole("alert").filter({ hasText }).waitFor({ timeout: LONG });
  await inspect(page, button);
  await press(page, "Cancel");
}

async function download(page, fields = {}) {
  const [file] = await Promise.all([page.waitForEvent("download"), submit(page, "Download", fields, "Download")]);
  return { name: file.suggestedFilename(), content: readFileSync(await file.path()) };
}

async function chooseFile(page, name, buffer) {
  await press(page, "Upload");
  await page.getByLabel("File", { exact: true }).setInputFiles({ name, mimeType: "application/octet-stream", buffer });
}

async function upload(page, name, buffer, fields) {
  await chooseFile(page, name, buffer);
  await fillIn(page, fields, "Upload");
  await page.getByRole("dialog").waitFor({ state: "detached" });
}

/** Starts on a server that has no cluster yet. */
export async function runImage(page) {
  await openNew(page);
  await refused(page, "Run an image", { "Application name": "blog", Image: "sample:1", Environment: "A=1\nB" }, "Open in editor", "Line 2: expected NAME=VALUE");
  await submit(page, "Run an image", {
    "Application name": "blog", Image: "sample:1", Domains: "blog.test", "Container port": "80", "Published ports": "8099:80",
    Volumes: "data:/data", Environment: "PRICE=$5\nDEBUG=no", Replicas: "2",
  }, "Open in editor");
  await editor(page).getByText("blog.test").waitFor();
  await editor(page).getByText("restart: unless-stopped").waitFor();
  check((await page.getByLabel(CREDENTIALS).count()) === 0, "the menu is shown although there are no credentials");
  await refused(page, "Paste .env", { Content: 'A="open' }, "Set variables", "Line 1");
  const Content = `# A comment\n\nexport PLAIN = a#b # Another\nQUOTED="it's # $HOME"\nLINES='one\ntwo'\nEMPTY=\n`;
  await submit(page, "Paste .env", { Content: "PLAIN=first" }, "Set variables");
  await submit(page, "Paste .env", { Content, "Add to the environment of": "app" }, "Set variables");
  await page.getByLabel("LINES").press("Control+End");
  await page.keyboard.type("!");
  check((await page.getByLabel("LINES").inputValue()) === "one\ntwo!", "editing a variable has removed its newline");
  await deploy(page, "create service app");
  await see(page, "app is available at http://blog.test");
}

/** Run as a limited user, like the other cases with a private registry. */
export async function credentials(page) {
  const heard = overhear(page);
  await open(page, "Secrets");
  for (const [Name, Password] of [["right", "geheim"], ["wrong", "guess"]]) {
    await submit(page, "Add registry credentials", { Name, Registry: `https://${process.env.REGISTRY}/`, Username: "anna", Password }, "Add");
  }
  await cell(page, "secrets", process.env.REGISTRY);
  await openNew(page);
  await submit(page, "Run an image", { "Application name": "blog", Image: process.env.IMAGE, [CREDENTIALS]: "right" }, "Open in editor");
  check((await page.getByLabel(CREDENTIALS).inputValue()) === "right", "the editor has lost the credentials");
  await deploy(page, "create service app");
  await inspect(page, "editor");
  await link(page, "blog");
  await press(page, "Pull and redeploy");
  check((await page.getByLabel(CREDENTIALS).inputValue()) === "right", "the credentials are not remembered");
  check(!heard.join().includes(btoa("anna:geheim")), "the credentials were sent to the browser");
}

export async function redeploy(page) {
  await visit(page, "Applications", "blog");
  await press(page, "Pull and redeploy");
  check((await page.getByLabel(CREDENTIALS).inputValue()) === "No credentials", "one of two fitting secrets is preselected");
  await press(page, "Cancel");
  await refused(page, "Pull and redeploy", { [CREDENTIALS]: "wrong" }, "Pull and redeploy", "failed to pull");
  await submit(page, "Pull and redeploy", { [CREDENTIALS]: "right" }, "Pull and redeploy");
}

/** Run as root in a new browser. Of the secrets for this registry, only `right` belongs to the team of `blog`. */
export async function defaultCredentials(page) {
  await openEditor(page, "blog");
  await hasValue(page.getByLabel(CREDENTIALS), "right");
  await submit(page, "Add variable", { Name: "OF_ROOT", Value: "yes" }, "Add");
  await press(page, "Preview changes");
  await see(page, "application blog belongs to team a");
}

export async function restartWithPull(page) {
  await visit(page, "Services", "blog_app");
  await press(page, "Restart");
  await page.getByLabel(`Pull ${process.env.IMAGE} again`).check();
  await fillIn(page, {}, "Restart");
  await see(page, "each node resolves the tag itself");
}

/** The service `web` runs the tag 1 of a public image, which has changed since. */
export async function newDigest(page) {
  await visit(page, "Services", "web");
  await press(page, "Restart");
  await page.getByLabel(/Pull .* again/).check();
  await fillIn(page, {}, "Restart");
  await see(page, "Restart web: done");
}

export async function newTag(page) {
  await visit(page, "Services", "web");
  await submit(page, "Update", { Image: process.env.IMAGE }, "Update");
}

export async function pullImage(page) {
  await open(page, "Images");
  await refused(page, "Pull image", { Image: process.env.IMAGE }, "Pull", "no basic auth credentials");
  await submit(page, "Pull image", { Image: process.env.IMAGE, Username: "anna", Password: "geheim" }, "Pull");
}

export async function privateTemplate(page) {
  await visit(page, "Catalog", "team/private");
  await page.getByLabel(CREDENTIALS).selectOption("right");
  await page.getByLabel("WORKERS").fill("7");
  await press(page, "Install");
  await see(page, "Installation complete");
  await visit(page, "Catalog", "team/private");
  await hasValue(page.getByLabel("WORKERS"), "7");
  await hasValue(page.getByLabel(CREDENTIALS), "right");
  await page.getByLabel("TITLE").fill("new");
  await press(page, "Install");
  await see(page, "Installation complete");
}

/** Starts on a server that has no cluster yet. The repository does not have to exist for its settings to be stored. */
export async function gitSettings(page) {
  await open(page, "Secrets");
  await submit(page, "Add registry credentials", { Name: "hub", Username: "anna", Password: "grün" }, "Add");
  const add = async (fields) => {
    await open(page, "Git");
    await page.getByText("More settings").click();
    await page.getByLabel(CREDENTIALS).selectOption("hub");
    for (const [label, value] of Object.entries({ "Application name": "shop", "Repository URL": "http://127.0.0.1:1/team/shop.git", ...fields })) await page.getByLabel(label).fill(value);
    await page.getByLabel("Provider, for").selectOption("gitea");
    await press(page, "Add and deploy");
  };
  await add({
    "Variables, as in": 'API_KEY=hunter2\nTEXT="two\\nlines"', "Base URL": "http://127.0.0.1:1/api/v1", "Variables of branch previews": "COLOR=gray", "External secrets": "hub, db",
  });
  await page.getByRole("heading", { name: "Settings" }).waitFor();
  const variables = page.getByLabel("Variables, as in");
  const shown = await variables.inputValue();
  check(shown.includes("API_KEY=••••••"), `unexpected variables: ${shown}`);
  await variables.fill(`${shown}\nCOLOR=red`);
  // The second token replaces the first, and the last save keeps it.
  for (const [count, token] of ["first", "second", ""].entries()) {
    await page.getByLabel("Access token").fill(token);
    await Promise.all([page.waitForResponse((answer) => answer.request().method() === "PUT" && answer.ok()), press(page, "Save and deploy")]);
    await page.getByRole("button", { name: "Save and deploy", disabled: false }).waitFor();
    check((await page.getByLabel("Access token").inputValue()) === "", `the token is still there after save ${count}`);
  }
  await inspect(page, "a repository");
  await add({});
  await see(page, "Repository shop already exists");
  await open(page, "Secrets");
  for (const name of ["hub", "shop_token"]) await rows(page, "secrets", name).getByText("Git repository shop").waitFor();
}

/** Run as root. The repository `blog` belongs to bob, and uses his secret `blog_token_readonly`. */
export async function teamToken(page) {
  await visit(page, "Git", "blog");
  await page.getByLabel("Access token").fill("of root");
  await press(page, "Save and deploy");
  await see(page, "Saved blog");
}

/** The service `shop_web` has logged 1,500 lines, and has a file and a link to it in its volume. */
export async function files(page) {
  const logs = async (name, ...patterns) => {
    await tab(page, "Logs");
    await page.getByRole("log").getByText("line 1500").waitFor();
    const file = await download(page);
    check(name.test(file.name), `unexpected name ${file.name}`);
    for (const pattern of patterns) check(pattern.test(file.content.toString()), `${file.name} lacks ${pattern}:\n${file.content.subarray(0, 300)}`);
  };
  const type = async (word) => {
    await link(page, "Terminal");
    await page.locator(".xterm-rows").getByText(/[#$]/).first().waitFor();
    await page.keyboard.type(`echo ${word} >> /data/typed; echo $((6 * 7))done\n`);
    await page.locator(".xterm-rows").getByText("42done").waitFor();
  };
  await visit(page, "Applications", "shop");
  await logs(/^shop\.log$/, /Z web\.1 \| line 1\n/, /Z db\.1 \| ready\n/);
  await visit(page, "Services", "shop_web");
  await logs(/^shop_web\.log$/, /Z 1 \| line 1\n[^]*line 1500\n$/);
  await tab(page, "Tasks");
  await type("service");
  await page.locator(".facts a.task").click();
  await type("task");
  await logs(/web.*\.log$/, /^\S+Z line 1\n/);

  await visit(page, "Volumes", "shop_data");
  await link(page, "Files");
  for (const name of ["text", "link"]) {
    const file = await download(page, { Path: `/data/${name}` });
    check(file.name === name && file.content.toString() === "hello\n", `unexpected file ${file.name}: ${file.content}`);
  }
  await refused(page, "Download", { Path: "/missing" }, "Download", "/missing");
  // The name does not fit into a tar header.
  const [name, content] = [`${"ü".repeat(60)}.bin`, Buffer.from(Array.from({ length: 1000 }, (_, place) => place % 256))];
  await upload(page, name, content, { Directory: "/data", Permissions: "600" });
  check((await download(page, { Path: `/data/${name}` })).content.equals(content), "the file has changed on its way");
  const directory = await download(page, { Path: "/data/" });
  check(directory.name === "data.tar" && directory.content.includes("data/text"), `unexpected archive ${directory.name}`);
}

export async function clusterObjects(page) {
  await open(page, "Networks");
  await submit(page, "Create network", { Name: "wide" }, "Create");
  await submit(page, "Create network", { Name: "local", Driver: "bridge", Subnet: "10.99.0.0/24", Internal: "yes" }, "Create");
  await refused(page, "Create network", { Name: "wide" }, "Create", "already exists");
  await open(page, "Nodes");
  await rows(page, "nodes").getByRole("link").first().click();
  await submit(page, "Edit labels", { Labels: "kept=1\nzone=east" }, "Save");
  await see(page, "kept=1, zone=east");
  await open(page, "Services");
  await refused(page, "Create job", { Name: "report", Image: "sample:1", Schedule: "sometimes" }, "Create", "sometimes");
  await submit(page, "Create job", {
    Name: "report", Image: "sample:1", Schedule: "30 2 1 1 *", "Time zone": "Europe/Berlin", Command: "sh\n-c\necho $WORD $(ls -d /out)",
    Environment: "WORD=hello", Networks: "wide", Volumes: "out:/out", Timeout: "1m", Retries: "2",
  }, "Create");
  await see(page, "30 2 1 1 * (Europe/Berlin)");
}

export async function destination(page) {
  const fields = (Password) => ({ Destination: process.env.DESTINATION, Schedule: "@daily", Password, "Repeat the password": Password });
  await open(page, "Volumes");
  await refused(page, "Set destination", { ...fields("correct horse battery staple"), Password: "a typo" }, "Save", "do not match");
  await submit(page, "Set destination", fields("correct horse battery staple"), "Save");
  await page.locator(".facts").getByText(process.env.DESTINATION).waitFor();
  await refused(page, "Set destination", fields("another password that is long enough"), "Save", "password");
}

/** Run as bob, who may deploy for team a, and view the nodes and root's application `shop`. */
export async function team(page) {
  await openNew(page);
  await submit(page, "Run an image", { "Application name": "blog", Image: "sample:1" }, "Open in editor");
  await deploy(page, "create service app");
  const container = async (service) => {
    await visit(page, "Services", service);
    await rows(page, "tasks").locator('[data-label="Container"] a').click();
    await tab(page, "Files");
  };
  await container("blog_app");
  await upload(page, "note", Buffer.from("of bob"), { Directory: "/" });
  check((await download(page, { Path: "/note" })).content.toString() === "of bob", "bob cannot read his file");

  await container("shop_web");
  await refused(page, "Download", { Path: "/run/secrets/key" }, "Download", "the permission exec");
  await chooseFile(page, "note", Buffer.from("of bob"));
  await fillIn(page, { Directory: "/" }, "Upload");
  await page.getByRole("dialog").getByRole("alert").filter({ hasText: "the permission exec" }).waitFor();
  await press(page, "Cancel");
  await tab(page, "Logs");
  await refused(page, "Download", {}, "Download", "the permission logs");
  await visit(page, "Applications", "shop");
  await press(page, "Pull and redeploy");
  await see(page, "the permission update");

  await open(page, "Services");
  await submit(page, "Create job", { Name: "of-bob", Image: "sample:1" }, "Create");
  await see(page, "on demand");
  await open(page, "Networks");
  await refused(page, "Create network", { Name: "of-bob", Subnet: "10.99.0.0/24" }, "Create", "kind=host-network");
  await submit(page, "Create network", { Name: "of-bob" }, "Create");
  await open(page, "Nodes");
  await rows(page, "nodes").getByRole("link").first().click();
  await refused(page, "Edit labels", { Labels: "team=a" }, "Save", "the permission update");
  await open(page, "Volumes");
  check((await page.getByRole("button", { name: "Set destination" }).count()) === 0, "bob is offered the backup destination");
}
