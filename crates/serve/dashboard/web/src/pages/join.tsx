// The command that adds a node.

import { act, get } from "../api";
import { askForm } from "../form";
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
      address: { label: "Address of this server", isRequired: true, errors: /address/i, value: /^[\d.]+$/.test(location.hostname) ? location.hostname : "", hint: "The IP address at which the other nodes reach it, preferably in a private network." },
    },
    command: ({ address }) => `gantry swarm init --advertise-addr ${address || "ADDRESS"}`,
    run: async ({ address }) => {
      await act("here", "/swarm/init", { AdvertiseAddr: address.trim() });
      await showCommands();
    },
  });
}

export const AddNode = () => <Opener open={begin}>Add a node</Opener>;
