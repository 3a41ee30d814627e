// Bundles the dashboard into ../dist, compressed. The executable contains what is there.
import { build } from "esbuild";
import { mkdir, readdir, readFile, rm, writeFile } from "node:fs/promises";
import { gzipSync } from "node:zlib";

/** All files together, compressed, stay below so many bytes. */
const MOST = 300_000;

const dist = new URL("../dist/", import.meta.url);
const result = await build({
  entryPoints: { app: "src/main.tsx", style: "src/style.css" },
  bundle: true,
  splitting: true,
  format: "esm",
  target: "es2022",
  minify: true,
  outdir: "dist",
  chunkNames: "[name]",
  write: false,
  legalComments: "eof",
});

await mkdir(dist, { recursive: true });
for (const name of await readdir(dist)) {
  if (name.endsWith(".gz")) await rm(new URL(name, dist));
}
const files = result.outputFiles.map((file) => [file.path.split("/").pop(), file.contents]);
for (const name of ["index.html", "icon.svg"]) {
  files.push([name, await readFile(new URL(`src/${name}`, import.meta.url))]);
}
const packed = files.map(([name, contents]) => [name, gzipSync(contents, { level: 9 })]);
const total = packed.reduce((sum, [, contents]) => sum + contents.length, 0);
if (total >= MOST) throw new Error(`the dashboard has ${total} bytes compressed, and must stay below ${MOST}`);
for (const [name, contents] of packed) await writeFile(new URL(`${name}.gz`, dist), contents);
console.log(`dashboard: ${files.length} files, ${Math.ceil(total / 1024)} KiB compressed`);
