// The result of the latest check for new images of an application.

import { read } from "./api";
import { usePolled } from "./ui";

export default function ImageUpdates({ application }: { application: string }) {
  // The page must work without a cluster.
  const [all] = usePolled(() => read("here", "ListImageUpdateResources", {}).catch(() => []), 15_000, application);
  const own = all?.find((one) => one.Metadata.Name === application);
  const images = Object.values(own?.Status?.Images ?? {});
  const tags = new Set(images.filter((one) => one.Available && !one.WasDeployed).map((one) => one.Tag));
  const skipped = new Set(images.filter((one) => one.Available && one.WasDeployed).map((one) => one.Tag));
  const isPlanned = own?.Spec.Window && !own.Status?.Error;
  const failed = images.find((one) => one.Error);
  return (
    <>
      {tags.size > 0 && (
        <p class="banner">
          New images are available: {[...tags].join(", ")}.
          {isPlanned && ` They will be deployed in the window ${own.Spec.Window} (${own.Spec.Zone}).`}
          {own?.Status?.Error && ` They were not deployed: ${own.Status.Error}.`} To deploy them now, click Pull and redeploy.
        </p>
      )}
      {skipped.size > 0 && <p class="banner">The newest images of these tags have failed or were rolled back, and are skipped: {[...skipped].join(", ")}.</p>}
      {failed && <p class="banner">The tag {failed.Tag} cannot be checked: {failed.Error}</p>}
    </>
  );
}
