// Bundles the dashboard into ../dist, or into the directory given as an argument. The executable contains what is in ../dist.
import { build } from "esbuild";
import { mkdir, readdir, readFile, rm, writeFile } from "node:fs/promises";
import { basename, join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { gzipSync } from "node:zlib";

/** The limit for the files that the first page loads, in compressed bytes. Load new pages with `lazy`. */
const MAX_FIRST_PAGE = 78_000;
/** The limit for all files, in compressed bytes. */
const MAX_TOTAL = 450_000;

const dist = process.argv[2] ?? fileURLToPath(new URL("../dist/", import.meta.url));
const options = {
  entryPoints: { app: "src/main.tsx", style: "src/style.css" },
  bundle: true,
  splitting: true,
  format: "esm",
  target: "es2022",
  minify: true,
  outdir: "dist",
  chunkNames: "[name]-[hash]",
  write: false,
  metafile: true,
  legalComments: "eof",
};

// esbuild makes a chunk for each set of entry points that share code, which would scatter the first page over many
// requests. If every lazy page imports the main module, all of its code stays in one chunk.
const { outputs } = (await build(options)).metafile;
const lazy = Object.values(outputs).flatMap(({ entryPoint }) => (entryPoint && entryPoint !== options.entryPoints.app ? [resolve(entryPoint)] : []));
const importMain = async ({ path }) => (lazy.includes(path) ? { contents: `${await readFile(path)}\nimport ${JSON.stringify(resolve(options.entryPoints.app))};`, loader: "tsx" } : undefined);
const result = await build({ ...options, plugins: [{ name: "one-chunk", setup: ({ onLoad }) => onLoad({ filter: /\.tsx$/ }, importMain) }] });

/** Returns a script and everything that it imports statically. */
function withImports(path) {
  const imports = result.metafile.outputs[path].imports.filter(({ kind }) => kind === "import-statement");
  return [basename(path), ...imports.flatMap((one) => withImports(one.path))];
}

const source = (name) => readFile(new URL(`src/${name}`, import.meta.url), "utf8");
const scripts = [...new Set(withImports("dist/app.js"))];
// Without these links, the browser would learn about the chunks only after it has loaded app.js.
const preloads = scripts.slice(1).map((name) => `<link rel="modulepreload" href="/${name}">`).join("");
const files = [
  ...result.outputFiles.map((file) => [basename(file.path), file.contents]),
  ["index.html", (await source("index.html")).replace("</head>", `${preloads}</head>`)],
  ["icon.svg", await source("icon.svg")],
].map(([name, contents]) => [name, gzipSync(contents, { level: 9 })]);

const size = (some) => some.reduce((sum, [, contents]) => sum + contents.length, 0);
const first = size(files.filter(([name]) => scripts.includes(name) || !name.endsWith(".js")));
if (first > MAX_FIRST_PAGE) throw new Error(`the dashboard's first page has ${first} bytes compressed, and must stay below ${MAX_FIRST_PAGE}`);
if (size(files) > MAX_TOTAL) throw new Error(`the dashboard has ${size(files)} bytes compressed, and must stay below ${MAX_TOTAL}`);

await mkdir(dist, { recursive: true });
for (const name of await readdir(dist)) {
  if (name.endsWith(".gz")) await rm(join(dist, name));
}
for (const [name, contents] of files) await writeFile(join(dist, `${name}.gz`), contents);
console.log(`dashboard: ${files.length} files, ${Math.ceil(size(files) / 1024)} KiB compressed; the first page loads ${first} bytes with ${scripts.length} scripts`);
