// Turns one-time codes on and off.

import { renderSVG } from "uqr";
import { act } from "./api";
import { askForm } from "./form";
import { Command } from "./ui";
import { quoted } from "./words";

const BASE32 = "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
const path = (user: string) => `/gantry/users/${encodeURIComponent(user)}/totp`;

/** `then` receives the recovery codes. */
export function askToEnable(user: string, then: (codes: string[]) => void): void {
  const secret = Array.from(crypto.getRandomValues(new Uint8Array(32)), (byte) => BASE32[byte % 32]).join("");
  const url = `otpauth://totp/Gantry:${encodeURIComponent(user)}?secret=${secret}&issuer=Gantry`;
  askForm({
    title: "Turn on one-time codes", verb: "Turn on",
    text: (
      <>
        <p>Scan this with an authenticator app, or enter the key there.</p>
        <img src={`data:image/svg+xml,${encodeURIComponent(renderSVG(url, { border: 4 }))}`} alt="QR code with the key" width="200" height="200" />
        <Command text={secret} />
      </>
    ),
    fields: { Password: { label: "Password", type: "password", isRequired: true }, Code: { label: "Code from the app", isRequired: true } },
    run: async (values) => then(await act("here", path(user), { ...values, Secret: secret })),
  });
}

/** An administrator needs neither factor. */
export function askToDisable(user: string, needsFactors: boolean, then: () => void): void {
  askForm({
    title: `Turn off the one-time codes of ${user}`, verb: "Turn off", isDangerous: true, text: "The password alone will be enough to log in.",
    fields: {
      Password: { label: "Password", type: "password", isRequired: true, isHidden: !needsFactors },
      Code: { label: "One-time code or recovery code", isRequired: true, isHidden: !needsFactors },
    },
    command: () => `gantry user totp disable ${quoted(user)}`,
    run: (values) => act("here", `${path(user)}/disable`, values).then(then),
  });
}
