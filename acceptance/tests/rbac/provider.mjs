// A provider of OpenID Connect at https://127.0.0.1:4444: `node provider.mjs TREE KEYS`. It is the package oidc-provider.
//
// POST /control says who is at the browser, and what goes wrong: {account, algorithm, twist, fault}.
// A twist changes claims of the ID token, which is then signed again. A new algorithm brings new keys.

import { createPrivateKey, generateKeyPairSync, randomUUID, sign } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import { json } from "node:stream/consumers";

const [tree, keys] = process.argv.slice(2);
const { default: Provider } = await import(`${tree}/node_modules/oidc-provider/lib/index.js`);
const KEYS = { ES256: ["ec", { namedCurve: "P-256" }], ES384: ["ec", { namedCurve: "P-384" }], EdDSA: ["ed25519"] };
const newKey = (algorithm) => {
  const [type, options] = KEYS[algorithm] ?? ["rsa", { modulusLength: 2048 }];
  return createPrivateKey(generateKeyPairSync(type, { ...options, privateKeyEncoding: { type: "pkcs8", format: "pem" } }).privateKey);
};
const encode = (value) => Buffer.from(JSON.stringify(value)).toString("base64url");
const decode = (text) => JSON.parse(Buffer.from(text, "base64url"));

let told = { algorithm: "RS256" };
let provider, serve;

function twisted(token, key) {
  let [header, claims] = token.split(".").slice(0, 2).map(decode);
  if (told.fault === "unsigned") return `${encode({ alg: "none" })}.${encode(claims)}.`;
  if (told.fault === "forged") key = newKey(told.algorithm);
  const message = `${encode(header)}.${encode({ ...claims, ...told.twist })}`;
  return `${message}.${sign("sha256", Buffer.from(message), { key, dsaEncoding: "ieee-p1363" }).toString("base64url")}`;
}

function start() {
  const key = newKey(told.algorithm);
  const client = { application_type: "native", redirect_uris: ["http://127.0.0.1/callback"], id_token_signed_response_alg: told.algorithm };
  provider = new Provider("https://127.0.0.1:4444", {
    clients: [{ ...client, client_id: "gantry", client_secret: "s3cret+of:the/client" }, { ...client, client_id: "public", token_endpoint_auth_method: "none" }],
    jwks: { keys: [{ ...key.export({ format: "jwk" }), kid: randomUUID() }] },
    claims: { profile: ["preferred_username"], email: ["email", "email_verified"], groups: ["groups"] },
    features: { devInteractions: { enabled: false } },
    enabledJWA: { idTokenSigningAlgValues: [told.algorithm] },
    pkce: { required: () => true },
    findAccount: (_, accountId) => ({ accountId, claims: () => told.account }),
  });
  provider.use(async (context, next) => {
    await next();
    if (context.body?.id_token && (told.twist || told.fault)) context.body.id_token = twisted(context.body.id_token, key);
  });
  serve = provider.callback();
}

/** The person types its password, and agrees. */
async function interact(request, response) {
  const { params } = await provider.interactionDetails(request, response);
  if (!told.account) return provider.interactionFinished(request, response, { error: "access_denied", error_description: "not today" });
  const grant = new provider.Grant({ accountId: told.account.sub, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  await provider.interactionFinished(request, response, { login: { accountId: told.account.sub }, consent: { grantId: await grant.save() } });
}

start();
createServer({ cert: readFileSync(`${keys}/server.crt`), key: readFileSync(`${keys}/server.key`) }, async (request, response) => {
  if (request.url === "/control") {
    const before = told.algorithm;
    told = { algorithm: before, ...(await json(request)) };
    if (told.algorithm !== before) start();
    response.end();
  } else if (request.url.startsWith("/interaction/")) await interact(request, response);
  else if (request.url === "/token" && told.fault === "hangs") response.write("{");
  else if (request.url === "/token" && told.fault === "endless") response.write(" ".repeat(2 << 20));
  else serve(request, response);
}).listen(4444, "127.0.0.1");
