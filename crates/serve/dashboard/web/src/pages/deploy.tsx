// Previews and deploys an application from a Compose file.

import { useState } from "preact/hooks";
import { order } from "../application";
import { ApplicationLink } from "../everywhere";
import { here } from "../live";
import { Card, Command, Page, tell, Trouble } from "../ui";
import { quoted } from "../words";

const EXAMPLE = `services:
  web:
    image: nginx
    ports: ["8080:80"]
    restart: unless-stopped
`;

/** The deploy page for a new or existing application. */
export function Deploy({ known = "" }: { known?: string }) {
  const [name, setName] = useState(known);
  const [file, setFile] = useState("");
  const [output, setOutput] = useState("");
  const [error, setError] = useState("");
  const [isBusy, setBusy] = useState(false);
  const [seen, setSeen] = useState("");
  /** The most recently deployed application. */
  const [runs, setRuns] = useState("");
  const run = async (isPreview: boolean) => {
    setBusy(true);
    setRuns("");
    setError("");
    setOutput("");
    try {
      const isDone = await order({ Name: name, Act: isPreview ? "preview" : "up", File: file }, setOutput);
      if (!isDone) setError(isPreview ? "This file cannot be deployed. No changes were made." : "Deployment failed.");
      else if (isPreview) setSeen(`${name}\n${file}`);
      else {
        tell(`Deployed ${name}`);
        setRuns(name);
      }
    } catch (reason) {
      setError(reason instanceof Error ? reason.message : String(reason));
    }
    setBusy(false);
  };
  const isSeen = seen === `${name}\n${file}`;
  return (
    <Page title="Deploy">
      <Card title="Compose file">
        <form onSubmit={(event) => {
          event.preventDefault();
          void run(!isSeen);
        }}>
          <label>Application name
            <input value={name} required pattern="[a-z0-9][a-z0-9_\-]*" title="Lowercase letters, digits, hyphens and underscores" placeholder="shop" onInput={(event) => setName(event.currentTarget.value)} />
          </label>
          <label>File
            <textarea rows={16} required spellcheck={false} placeholder={EXAMPLE} value={file} onInput={(event) => setFile(event.currentTarget.value)} />
          </label>
          <div class="buttons">
            <button type="submit" class="main" disabled={isBusy}>{isBusy ? "Working…" : isSeen ? "Deploy" : "Preview changes"}</button>
          </div>
        </form>
        <Trouble text={error} />
        {runs && !isBusy && !error && <p>Deployment complete. View <ApplicationLink name={runs} />.</p>}
        {output && <pre class="document" role="status">{output}</pre>}
        {here.value?.User && <p class="quiet">Unless you are an administrator, the file must be self-contained: it cannot reference other files, build contexts or variables.</p>}
        <p class="quiet">Equivalent command:</p>
        <Command text={`gantry up --project-name ${quoted(name || "NAME")} --file compose.yaml`} />
      </Card>
    </Page>
  );
}
