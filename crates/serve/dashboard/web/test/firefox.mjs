// Visits every page in Firefox: `node firefox.mjs DIR ADDRESS`. DIR contains `geckodriver` (WebDriver) and Firefox
// in the conda-forge package layout.
//
// Behavior is tested in Chromium (browser.mjs). This test catches unsupported features and layout differences in Firefox.

import { spawn } from "node:child_process";

const ELEMENT = "element-6066-11e4-a52e-4f735466cecf";
const LONG = 60_000;

const [folder, address] = process.argv.slice(2);
const driver = spawn(`${folder}/geckodriver`, ["--port", "0"], { stdio: ["ignore", "pipe", "inherit"] });
process.on("exit", () => driver.kill());
const port = await new Promise((done, fail) => {
  let words = "";
  driver.on("exit", () => fail(new Error(`geckodriver exited: ${words}`)));
  driver.stdout.on("data", (data) => {
    words += data;
    const found = /Listening on 127\.0\.0\.1:(\d+)/.exec(words);
    if (found) done(found[1]);
  });
});

async function send(method, path, body) {
  const answer = await fetch(`http://127.0.0.1:${port}/session${path}`, { method, headers: { "Content-Type": "application/json" }, body: body && JSON.stringify(body) });
  const { value } = await answer.json();
  if (!answer.ok) throw new Error(`${path}: ${value.message}`);
  return value;
}

const options = { binary: `${folder}/FirefoxApp/firefox`, args: ["-headless", "--width=1280", "--height=900"] };
const { sessionId } = await send("POST", "", { capabilities: { alwaysMatch: { browserName: "firefox", "moz:firefoxOptions": options } } });
const run = (script, ...args) => send("POST", `/${sessionId}/execute/async`, { script: `const done = arguments[arguments.length - 1]; (async () => { ${script} })().then(done, (error) => done({ error: String(error) }));`, args });

/** Waits until a script returns a truthy value. */
async function until(what, script, ...args) {
  for (const end = Date.now() + LONG; Date.now() < end; await new Promise((done) => setTimeout(done, 100))) {
    const found = await run(script, ...args);
    if (found && !found.error) return found;
  }
  throw new Error(`timed out waiting for ${what}: ${await run("return document.body.innerText.slice(0, 2000)")}`);
}

const link = (within, place) => run("return document.querySelectorAll(arguments[0])[arguments[1]] ?? null", within, place);

/** Clicks a link and checks the resulting page. */
async function visit(element) {
  await send("POST", `/${sessionId}/element/${element[ELEMENT]}/click`, {});
  const title = await until("a page", "return !document.body.innerText.includes('Loading…') && document.querySelector('main h1')?.innerText");
  const { errors, isTooWide } = await run("return { errors: window.errors, isTooWide: document.documentElement.scrollWidth > document.documentElement.clientWidth }");
  const wrong = [...errors, ...(isTooWide ? ["the page is wider than the window"] : [])];
  if (wrong.length > 0) throw new Error(`${title}:\n${wrong.join("\n")}`);
  return title;
}

try {
  await send("POST", `/${sessionId}/url`, { url: address });
  await until("the menu", "return document.querySelector('nav li a')");
  await run("window.errors = []; addEventListener('error', (event) => errors.push(event.message)); addEventListener('unhandledrejection', (event) => errors.push(String(event.reason)));");
  const seen = [];
  // The pages of a section appear once it is open.
  const visited = new Set();
  const next = () => run("const own = [...document.querySelectorAll('nav li a')].find((one) => !arguments[0].includes(one.hash)); return own && [own, own.hash]", [...visited]);
  for (let found = await next(); found; found = await next()) {
    visited.add(found[1]);
    seen.push(await visit(found[0]));
    // Visit the first item in each list and all its tabs.
    const thing = await link("main .card:last-child td a", 0);
    if (!thing) continue;
    seen.push(await visit(thing));
    for (let tab = 0, own = await link("[role=tab]", 0); own; own = await link("[role=tab]", (tab += 1))) await visit(own);
    await visit(await link(`nav li a[href="${found[1]}"]`, 0) ?? await link(".brand", 0));
  }
  console.log(`Firefox rendered ${seen.join(", ")}`);
} catch (error) {
  console.error(error.message);
  process.exitCode = 1;
}
await send("DELETE", `/${sessionId}`);
process.exit();
