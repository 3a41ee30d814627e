// Deploys an application's current release again, with the newest images of its tags.

import { carryOut } from "./application";
import { readBase } from "./editor/draft";
import { askForm } from "./form";
import { chosen, defaultRegistry, login, readRegistries, registryField, remember } from "./registry-secret";
import { quoted } from "./words";

export async function askToRedeploy(name: string): Promise<void> {
  const [{ release, modified }, registries, initial] = await Promise.all([readBase(name), readRegistries(), defaultRegistry(name)]);
  if (!release) throw new Error(`${name} has no release. Run "gantry up --pull always" in its project directory.`);
  const images = [...new Set(release.TrackedImages.map((key) => release.Services[key]?.TaskTemplate?.ContainerSpec?.Image?.split("@")[0]))];
  askForm({
    title: `Pull and redeploy ${name}`, verb: "Pull and redeploy",
    text: (
      <>
        <p>Release {release.Number} is deployed again. {images.length > 0 ? `These images are pulled first: ${images.join(", ")}.` : "None of its images follows a tag in a registry."}</p>
        {modified.length > 0 && <p class="banner">Later changes to these services will be undone: {modified.join(", ")}.</p>}
      </>
    ),
    fields: { registry: registryField(registries, initial) },
    command: ({ registry }) => `${login(registries, registry)}gantry up --project-name ${quoted(name)} --remove-orphans --pull always`,
    run: async ({ registry }, say) => {
      if ((await readBase(name)).release?.Number !== release.Number) throw new Error("Another release was deployed in the meantime. Open this dialog again.");
      const secret = chosen(registries, registry);
      const words = await carryOut({ Name: name, Act: "redeploy", Release: release.Number, RegistrySecret: secret }, say);
      remember(name, secret);
      return words;
    },
  });
}
