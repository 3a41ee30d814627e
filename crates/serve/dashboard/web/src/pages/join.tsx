// The command that adds a node.

import { act, get } from "../api";
import { askForm } from "../form";
import { useIsAdministrator } from "../may";
import { ask, Command, Opener } from "../ui";

async function showCommands(): Promise<void> {
  const [{ JoinTokens: tokens }, self] = await Promise.all([get("here", "/swarm"), get("here", "/nodes/self")]);
  if (!tokens?.Worker) throw new Error("Only administrators may read the join tokens.");
  const join = (token: string) => <Command text={`gantry swarm join --token ${token} ${self.ManagerStatus.Addr}`} />;
  ask({
    title: "Add a node", verb: "Done", command: () => "", run: async () => "The node will be listed once it has joined",
    text: <>
      <p>Install Gantry on the new server, and run this command there:</p>
      {join(tokens.Worker)}
      <p>To add a manager instead:</p>
      {join(tokens.Manager)}
      <p class="quiet">Keep the tokens secret. Nodes need TCP port 2377 and UDP ports 4789 and 7946 open to each other, and to nobody else.</p>
    </>,
  });
}

/** A single server has no open cluster port until the user asks for it here. */
async function begin(): Promise<void> {
  if ((await get("here", "/info")).Swarm.LocalNodeState !== "inactive") return showCommands();
  askForm({
    title: "Let other nodes join", verb: "Continue",
    text: "This opens TCP port 2377 on this server. Your applications keep running.",
    fields: {
      address: { label: "Address of this server", isRequired: true, errors: /./, value: /^[\d.]+$/.test(location.hostname) ? location.hostname : "", hint: "One of its own IP addresses that the other nodes can reach, preferably in a private network." },
    },
    command: ({ address }) => `gantry swarm init --listen-addr ${address || "ADDRESS"}`,
    run: async ({ address }) => {
      // Listening there fails for a mistyped address, which no node could join.
      await act("here", "/swarm/init", { AdvertiseAddr: address.trim(), ListenAddr: address.trim() });
      await showCommands();
    },
  });
}

export const AddNode = () => (useIsAdministrator() ? <Opener open={begin}>Add a node</Opener> : null);
