// Edits, previews and deploys the Compose file of an application.

import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { ask, read } from "../api";
import { order } from "../application";
import { readBase, unsaved, type Base, type Draft } from "../editor/draft";
import { diagnose, type Schema } from "../editor/schema";
import { Settings } from "../editor/settings";
import { Diff, Editor } from "../editor/view";
import { ApplicationLink } from "../everywhere";
import { APPLICATION_NAME } from "../form";
import { here, services } from "../live";
import { chosen, defaultRegistry, login, RegistryMenu, remember, useRegistries } from "../registry-secret";
import { to } from "../route";
import type { ComposeFile } from "../schema";
import { hide } from "../specification";
import { Card, Command, Page, tell, Trouble, usePolled } from "../ui";
import { quoted } from "../words";

/** The deploy page for a new application, or for the `known` one. */
export default function Deploy({ known = "" }: { known?: string }) {
  const [start, setStart] = useState<[Schema, Base, string]>();
  const [error, setError] = useState("");
  useEffect(() => void Promise.all([ask("/compose-schema").then((answer) => answer.json()), readBase(known), defaultRegistry(known)]).then(setStart, (reason) => setError(reason.message)), []);
  return (
    <Page kind={known && "Application"} title={known ? `Edit ${known}` : "Deploy"}>
      <Trouble text={error} />
      {start ? <Form known={known} schema={start[0]} first={start[1]} firstRegistry={start[2]} /> : !error && <p class="quiet">Loading…</p>}
    </Page>
  );
}

const draftOf = ({ file }: Base): Draft => ({ text: file?.Text ?? "", variables: file?.Variables ?? {} });

function Form({ known, schema, first, firstRegistry }: { known: string; schema: Schema; first: Base; firstRegistry: string }) {
  const [name, setName] = useState(unsaved.get(known)?.name ?? known);
  const [base, setBase] = useState(first);
  const [draft, setDraft] = useState(unsaved.get(known)?.draft ?? draftOf(first));
  const [choice, setChoice] = useState(unsaved.get(known)?.registry ?? firstRegistry);
  const registries = useRegistries();
  const registry = chosen(registries, choice);
  const [output, setOutput] = useState("");
  const [error, setError] = useState("");
  const [step, setStep] = useState<"editing" | "previewing" | "previewed" | "deploying" | "deployed">("editing");
  /** The name and draft that `step` refers to. Any edit calls for a new preview. */
  const [submitted, setSubmitted] = useState("");
  const review = useRef<HTMLDivElement>(null);
  const problems = useMemo(() => diagnose(draft.text, schema), [draft.text]);
  const current = JSON.stringify([name, draft, registry]);
  const isBusy = step === "previewing" || step === "deploying";
  const isPreviewed = step === "previewed" && submitted === current;
  const isChanged = JSON.stringify(draft) !== JSON.stringify(draftOf(base));
  useEffect(() => void (isChanged ? unsaved.set(known, { name, draft, registry: choice }) : unsaved.delete(known)), [name, draft, choice, isChanged]);
  useEffect(() => void (step !== "editing" && review.current?.scrollIntoView({ block: "nearest" })), [step]);

  const submit = async (event: Event) => {
    event.preventDefault();
    setStep(isPreviewed ? "deploying" : "previewing");
    setSubmitted(current);
    setError("");
    setOutput("");
    try {
      // A node that is not in a cluster yet has no releases.
      const now = here.value?.Swarm === "inactive" ? base : await readBase(name);
      setBase(now);
      if (isPreviewed && now.release?.Number !== base.release?.Number) throw new Error("Another release was deployed after the preview. Preview the changes again.");
      const outcome = await order({ Name: name, Act: "up", DryRun: !isPreviewed, File: { Text: draft.text, Variables: draft.variables, Secrets: now.file?.Secrets ?? {} }, RegistrySecret: registry }, setOutput);
      if (outcome.error) throw new Error(isPreviewed ? "Deployment failed." : "This file cannot be deployed. No changes were made.");
      if (isPreviewed) {
        tell(`Deployed ${name}`);
        remember(name, registry);
        unsaved.delete(known);
        const next = await readBase(name);
        setBase(next);
        // Forget the values of secrets, unless the user has gone on editing.
        setDraft((latest) => (latest === draft && next.file ? draftOf(next) : latest));
      }
      setStep(isPreviewed ? "deployed" : "previewed");
    } catch (reason) {
      setError(reason instanceof Error ? reason.message : String(reason));
      setStep("editing");
    }
  };

  // `gantry rollback` records its target only in this prefix.
  const restored = /^release (\d+): /.exec(base.release?.Source ?? "")?.[1];
  const exists = [...services.value.values()].some((service) => service.Application === name);
  const button = <button type="submit" form="compose" class="main" disabled={isBusy || !draft.text.trim()}>{isBusy ? "Working…" : isPreviewed ? "Deploy" : "Preview changes"}</button>;
  return (
    <>
      {exists && !(known && base.file) && step !== "deployed" && <p class="banner">{known ? `The Compose file of ${name} is not stored.` : `Application ${name} already exists.`} The file below will replace all of its services.</p>}
      {base.modified.length > 0 && <p class="banner">These services were changed after release {base.release?.Number}: {base.modified.join(", ")}. Deploying the file restores its settings.</p>}
      {base.repository && <p class="banner">This application is deployed from <a href={to("git", base.repository.Metadata.Name)}>a Git repository</a>. The next commit will replace the changes that you make here.</p>}
      {restored && <p class="banner">The running release is a rollback to release {restored}. Deploying this file resolves its image tags again, which can bring back a newer image. To keep the running image, add its digest to <code>image</code>.</p>}
      <div class="editing">
        <Card title="Compose file" aside={base.release && <span class="quiet">Release {base.release.Number}, from {base.release.Source}</span>}>
          <form id="compose" onSubmit={submit}>
            {!known && (
              <label>Application name
                <input value={name} required pattern={APPLICATION_NAME} title="Lowercase letters, digits, hyphens and underscores" placeholder="shop" onInput={(event) => setName(event.currentTarget.value)} />
              </label>
            )}
            <RegistryMenu all={registries} value={registry} onChange={setChoice} />
          </form>
          <Editor text={draft.text} schema={schema} onChange={(text) => setDraft((draft) => (text === draft.text ? draft : { ...draft, text }))} />
          {problems.length > 0 && (
            <ul class="error" aria-label="Problems">
              {problems.slice(0, 5).map(({ from, message }) => <li key={`${from} ${message}`}>Line {draft.text.slice(0, from).split("\n").length}: {message}</li>)}
            </ul>
          )}
          <div class="buttons">
            <small class="quiet">Ctrl+Space completes keys. Esc, then Tab leaves the editor.</small>
            {isChanged && <button type="button" disabled={isBusy} onClick={() => setDraft(draftOf(base))}>Discard changes</button>}
            {!isPreviewed && button}
          </div>
        </Card>
        <Settings draft={draft} kept={Object.keys(base.file?.Secrets ?? {})} onChange={setDraft} />
      </div>
      <div ref={review}>
        {(output || error) && (
          <Card title={step === "deploying" || step === "deployed" ? "Deployment" : "Changes"}>
            <Trouble text={error} />
            {error && <Advice output={output} />}
            {isPreviewed && base.file && <Changes old={base.file} draft={draft} />}
            {output && <pre class="document" role="status">{output}</pre>}
            {step === "deployed" && <p>Deployment complete. View <ApplicationLink name={name} />.</p>}
            {isPreviewed && <><Command text={`${login(registries, registry)}gantry up --project-name ${quoted(name)} --remove-orphans`} /><div class="buttons">{button}</div></>}
          </Card>
        )}
      </div>
    </>
  );
}

/** Explains the failures whose message is not enough. The CLI provides only its output. */
function Advice({ output }: { output: string }) {
  const [identity] = usePolled((signal) => read("here", "GetIdentity", {}, signal), 60_000);
  const isRestricted = identity?.HasUsers && identity.Name !== "root" && !(identity.Grants.includes("administrator") && identity.Only.length === 0);
  return isRestricted && /no such file|cannot be read/i.test(output) ? <p class="quiet">Only administrators can deploy a file that refers to other files or build contexts.</p> : null;
}

/** Shows how the file and its variables differ from those of the running release. */
function Changes({ old, draft }: { old: ComposeFile; draft: Draft }) {
  const names = Object.keys({ ...old.Variables, ...draft.variables }).filter((name) => old.Variables[name] !== draft.variables[name]).sort();
  // A variable that the release does not have may be the value of a secret, whatever its name.
  const shown = (name: string, value: string | undefined) => (value === undefined ? "unset" : name in old.Variables ? hide(value, name) : "set");
  return (
    <>
      {old.Text !== draft.text && <Diff old={old.Text} text={draft.text} />}
      <ul class="changes">
        {names.map((name) => <li key={name}><code>{name}</code><del>{shown(name, old.Variables[name])}</del><ins>{shown(name, draft.variables[name])}</ins></li>)}
      </ul>
    </>
  );
}
