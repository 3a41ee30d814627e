// Invitations, with which people create their own users.

import { useState } from "preact/hooks";
import { act, read } from "../api";
import { Remove } from "../everywhere";
import { askForm, flags } from "../form";
import { nodes, services } from "../live";
import { Card, Command, List, Opener, Trouble, usePolled } from "../ui";
import { ago, dateTime } from "../words";

const EVERYTHING = "Everything";

/** Returns the address for other people. This one may be the local end of `gantry dashboard`. */
function sharedOrigin(hostname: string | undefined): string | undefined {
  if (hostname) return `https://${hostname}`;
  const isLocal = ["localhost", "127.0.0.1", "[::1]"].includes(location.hostname);
  const permanent = [...nodes.value.values()].find((node) => node.Dashboard && node.State === "ready")?.Dashboard;
  return isLocal ? permanent && new URL(permanent).origin : location.origin;
}

export function Invitations() {
  const [all, error, again] = usePolled((signal) => read("here", "ListInvitations", {}, signal), 10_000);
  const [issued, setIssued] = useState("");
  const [hosts] = usePolled((signal) => read("here", "ListDashboardHosts", {}, signal), 30_000);
  const origin = sharedOrigin(hosts?.find((one) => one.CertificateUntil && !one.WebhooksOnly)?.Hostname);
  const invite = async () => {
    const [roles, teams] = await Promise.all([read("here", "ListRoles", {}), read("here", "ListTeams", {})]);
    const applications = [...new Set([...services.value.values()].map((service) => service.Application))].filter(Boolean).sort();
    const grant = (role: string, scope: string) => (scope === EVERYTHING ? role : `${role},${scope.replace(/^\w+ /, (kind) => `${kind.trim().toLowerCase()}=`)}`);
    askForm({
      title: "Invite a person", verb: "Create link",
      fields: {
        description: { label: "For", isRequired: true, hint: "A name or an email address, for the list of invitations. Gantry sends no message." },
        role: { label: "Role", options: roles.map((one) => one.Name), hint: roles.map((one) => `${one.Name}: ${one.Description}`).join(". ") },
        scope: { label: "Applies to", options: [...teams.map((team) => `Team ${team.Name}`), ...applications.map((name) => `Application ${name}`), EVERYTHING] },
        days: { label: "Expires after (days)", type: "number", value: "7", isRequired: true },
      },
      command: ({ description, role, scope, days }) => ["gantry user invitation create", ...flags("grant", [grant(role, scope)]), `--expires ${days}d`, ...flags("description", [description])].join(" "),
      run: async ({ description, role, scope, days }) => {
        setIssued((await act("here", "/gantry/invitations", { Description: description, Grants: [grant(role, scope)], Lifetime: Math.max(1, Math.round(Number(days) * 86_400)) })).Token);
        again();
      },
    });
  };
  return (
    <Card title="Invitations" aside={all && <Opener kind="main" open={invite}>Invite</Opener>}>
      <Trouble text={error} />
      {issued && (
        <div role="status">
          <p>Send this link to the person now. It works once, and cannot be displayed again.</p>
          <Command text={`${origin ?? location.origin}/#invitation=${issued}`} />
          {!origin && <p class="quiet">This address works only on your computer. Others need the dashboard at a hostname, from the Setup page, or can run <code>gantry user invitation accept LINK NAME</code>.</p>}
        </div>
      )}
      {(all || !error) && (
        <List label="invitations" none="No open invitations." head={["For", "Grants", "Invited by", "Created", "Expires", "Actions"]}
          rows={all?.map(({ ID: id, Description: description, Grants: grants, Inviter: inviter, CreatedAt: created, ExpiresAt: expires }) => ({
            key: id,
            text: description,
            cells: [description || id, <code>{grants.join(" ")}</code>, inviter || "root", ago(created ?? undefined), dateTime(expires),
              <Remove isSmall way="here" path={`/gantry/invitations/${id}`} name={`the invitation for ${description || id}`} command={`user invitation rm ${id}`} then={again} />],
          }))} />
      )}
    </Card>
  );
}
