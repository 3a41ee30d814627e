// Downloads of logs, and file transfers to and from containers.

import { ask as request, at } from "./api";
import { client } from "./everywhere";
import { askForm } from "./form";
import { readAll, type Services, type Source } from "./logs";
import { ask, Card } from "./ui";
import { bytes, quoted } from "./words";

/** A plain link cannot be used, because requests need the session's header. */
function save(name: string, content: Blob): string {
  const link = Object.assign(document.createElement("a"), { href: URL.createObjectURL(content), download: name });
  link.click();
  // The browser reads the content after the click has returned.
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
  return `Downloaded ${name} (${bytes(content.size)})`;
}

function logsCommand({ way, path }: Source): string {
  const [, kind, id, job, , run] = path.split("/");
  return kind === "gantry" ? `gantry job logs ${job} ${run}` : `${client(way)} ${kind === "containers" ? "" : "service "}logs --timestamps ${id}`;
}

export function askForLogs(of: Source[], services?: Services): void {
  const name = document.querySelector("h1")?.textContent ?? "gantry";
  ask({
    title: `Download the logs of ${name}`, verb: "Download", text: "The file has the complete logs, regardless of the search and the level.",
    command: () => of.map(logsCommand).join("\n"),
    run: async () => {
      const text = (await readAll(of, services)).map(({ time, source, text }) => `${time && `${time} `}${source && `${source} | `}${text}\n`);
      return save(`${name}.log`, new Blob(text));
    },
  });
}

const BLOCK = 512;
const padding = (size: number) => (BLOCK - (size % BLOCK)) % BLOCK;

/** Returns the content of a tar archive's first entry if that is a regular file. */
async function firstFile(archive: Blob): Promise<Blob | undefined> {
  for (let start = BLOCK; start <= archive.size; start += BLOCK) {
    const header = new TextDecoder("latin1").decode(await archive.slice(start - BLOCK, start).arrayBuffer());
    const [type = "", size] = [header[156], parseInt(header.slice(124, 136), 8)];
    if (type === "0" && size >= 0) return archive.slice(start, start + size, "application/octet-stream");
    // Long names and extended attributes precede the entry that they describe.
    if (!"xLK".includes(type)) break;
    start += size + padding(size);
  }
  return undefined;
}

/** Returns an entry of a GNU tar archive, owned by root. */
function tarEntry(name: string, type: string, mode: string, content: Blob): BlobPart[] {
  const header = new Uint8Array(BLOCK);
  const put = (start: number, length: number, text: string) => new TextEncoder().encodeInto(text, header.subarray(start, start + length));
  const octal = (start: number, length: number, number: number) => put(start, length, number.toString(8).padStart(length, "0"));
  put(0, 100, name);
  [parseInt(mode, 8), 0, 0].forEach((number, place) => octal(100 + 8 * place, 7, number));
  octal(124, 11, content.size);
  octal(136, 11, Math.floor(Date.now() / 1000));
  // The checksum counts its own field as spaces.
  put(148, 9, `        ${type}`);
  put(257, 7, "ustar  ");
  octal(148, 7, header.reduce((sum, byte) => sum + byte));
  return [header, content, new Uint8Array(padding(content.size))];
}

/** Eleven octal digits in the tar header. */
const MAX_UPLOAD = 8 ** 11 - 1;

export default function Files({ way, container: { Id: id, Name: name } }: { way: string; container: { Id: string; Name: string } }) {
  const archive = (path: string) => at(way, `/containers/${id}/archive?path=${encodeURIComponent(path)}`);
  const remote = (path: string) => quoted(`${name.slice(1)}:${path || "PATH"}`);
  const download = () => askForm({
    title: "Download a file or directory", verb: "Download",
    fields: { path: { label: "Path", isRequired: true, hint: "A directory is downloaded as a tar archive." } },
    command: ({ path }) => `${client(way)} cp --follow-link ${remote(path)} .`,
    run: async ({ path }) => {
      const first = await request(archive(path));
      const stat = Uint8Array.from(atob(first.headers.get("X-Docker-Container-Path-Stat") ?? ""), (char) => char.charCodeAt(0));
      const { linkTarget: target } = JSON.parse(new TextDecoder().decode(stat));
      const content = await (target ? await request(archive(target)) : first).blob();
      const [file, base] = [await firstFile(content), path.split("/").filter(Boolean).pop() ?? "root"];
      return file ? save(base, file) : save(`${base}.tar`, content);
    },
  });
  const upload = () => askForm({
    title: "Upload a file", verb: "Upload", text: "The container's user will own the file. It replaces any file with the same name.",
    fields: {
      file: { label: "File", type: "file", isRequired: true },
      directory: { label: "Directory", isRequired: true, hint: "An existing directory in the container." },
      mode: { label: "Permissions", value: "644", isRequired: true, pattern: "0?[0-7]{3}" },
    },
    command: ({ file, directory }) => `${client(way)} cp --archive ${quoted(file || "FILE")} ${remote(directory)}`,
    run: async ({ directory, mode }) => {
      const file = document.querySelector<HTMLInputElement>("#field-file")?.files?.[0];
      if (!file || file.size > MAX_UPLOAD) throw new Error("Choose a file that is smaller than 8 GiB.");
      // The header has room for only 100 bytes of the name, so an extra entry carries all of it.
      const body = new Blob([...tarEntry("././@LongLink", "L", mode, new Blob([`${file.name}\0`])), ...tarEntry(file.name, "0", mode, file), new Uint8Array(2 * BLOCK)]);
      await request(`${archive(directory)}&copyUIDGID=1&noOverwriteDirNonDir=1`, { method: "PUT", body, headers: { "Content-Type": "application/x-tar" } });
      return `Uploaded ${file.name} to ${directory}`;
    },
  });
  return (
    <Card title="Files" aside={<div class="actions"><button type="button" onClick={download}>Download</button><button type="button" onClick={upload}>Upload</button></div>}>
      <p class="quiet">Copy files from and to the container, including the volumes that it mounts. Files outside volumes are lost when the container is replaced.</p>
    </Card>
  );
}
