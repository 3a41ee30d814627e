// The ways to create an application.

import { to } from "../route";
import { Card, Opener, Page } from "../ui";

export default function NewApplication() {
  return (
    <Page title="New application">
      <div class="choices">
        <Card title="From Git">
          <p>Build and deploy each commit of a repository, with or without a Compose file.</p>
          <div class="actions"><a class="button main" href={to("git")}>Add a repository</a></div>
        </Card>
        <Card title="From the catalog">
          <p>Install a ready-made application or a database.</p>
          <div class="actions"><a class="button" href={to("catalog")}>Choose a template</a></div>
        </Card>
        <Card title="From a Compose file">
          <p>Paste or write a file, and preview it before you deploy.</p>
          <div class="actions"><a class="button" href={to("deploy")}>Open the editor</a></div>
        </Card>
        <Card title="From an image">
          <p>Run one image with its domains, volumes and variables.</p>
          <div class="actions"><Opener open={async () => (await import("../run-image")).askToRun()}>Run an image</Opener></div>
        </Card>
      </div>
    </Page>
  );
}
