// Web servers on loopback that surround the console in tests: a reverse proxy and an OpenID Connect provider.
import { createHash, generateKeyPairSync, randomUUID, sign } from "node:crypto";
import { once } from "node:events";
import { createServer, request } from "node:http";
import { text } from "node:stream/consumers";

/** Serves `handle` on a free port. */
export async function startSite(handle) {
  const site = createServer(handle).listen(0, "127.0.0.1");
  await once(site, "listening");
  return { port: site.address().port, stop: () => new Promise((resolve) => site.close(resolve).closeAllConnections()) };
}

/** Starts a proxy that removes `prefix`, changes Host, and forwards each request to the server that `choose` returns for its path. */
export function startProxy(prefix, choose) {
  return startSite((incoming, response) => {
    if (!incoming.url.startsWith(`${prefix}/`)) return response.writeHead(404).end();
    const target = new URL(choose(incoming.url).url + incoming.url.slice(prefix.length));
    const forward = (reply) => reply.pipe(response.writeHead(reply.statusCode, reply.headers));
    const outgoing = request(target, { method: incoming.method, headers: { ...incoming.headers, host: target.host } }, forward);
    incoming.pipe(outgoing.on("error", () => response.destroy()));
  });
}

/**
 * Starts a provider that requires PKCE. `clients` maps client ids to their secrets, which are empty for public clients. A test can set
 * the result's `claims` to change the ID tokens, and its `failure` to the status of the token endpoint.
 */
export async function startIssuer(clients) {
  const { publicKey, privateKey } = generateKeyPairSync("ec", { namedCurve: "P-256" });
  const requests = new Map();
  const encode = (value) => Buffer.from(JSON.stringify(value)).toString("base64url");
  const issue = (claims) => {
    const body = `${encode({ alg: "ES256", kid: "k" })}.${encode({ iss: issuer.url, sub: "ada", exp: Math.floor(Date.now() / 1000) + 3600, ...claims })}`;
    return `${body}.${sign("sha256", Buffer.from(body), { key: privateKey, dsaEncoding: "ieee-p1363" }).toString("base64url")}`;
  };
  const redeem = (form, authorization) => {
    const asked = requests.get(form.code);
    requests.delete(form.code);
    const secret = clients[asked?.client_id];
    const isValid =
      asked?.code_challenge_method === "S256" &&
      form.code_verifier?.length >= 43 &&
      asked.code_challenge === createHash("sha256").update(form.code_verifier).digest("base64url") &&
      asked.redirect_uri === form.redirect_uri &&
      asked.scope === "openid profile email" &&
      (secret ? authorization === `Basic ${btoa(`${asked.client_id}:${secret}`)}` : form.client_id === asked.client_id);
    if (!isValid || issuer.failure) return [issuer.failure || 400, { error: "invalid_grant" }];
    const claims = { aud: asked.client_id, nonce: asked.nonce, email: "ada@example.com", email_verified: true, ...issuer.claims };
    return [200, { access_token: "unused", token_type: "Bearer", id_token: issue(claims) }];
  };
  const site = await startSite(async (incoming, response) => {
    const { pathname, searchParams } = new URL(incoming.url, issuer.url);
    const query = Object.fromEntries(searchParams);
    const form = Object.fromEntries(new URLSearchParams(await text(incoming).catch(() => "")));
    const json = (status, body) => response.writeHead(status, { "Content-Type": "application/json" }).end(JSON.stringify(body));
    switch (`${incoming.method} ${pathname}`) {
      case "GET /.well-known/openid-configuration": {
        const { url } = issuer;
        return json(200, { issuer: url, jwks_uri: `${url}/keys`, authorization_endpoint: `${url}/authorize`, token_endpoint: `${url}/token` });
      }
      case "GET /keys":
        return json(200, { keys: [{ ...publicKey.export({ format: "jwk" }), kid: "k" }] });
      case "GET /authorize":
        return response.setHeader("Content-Type", "text/html").end("<form method=post><button name=allow value=1>Allow</button><button>Deny</button>");
      case "POST /authorize": {
        const code = randomUUID();
        requests.set(code, query);
        const result = new URLSearchParams({ state: query.state, ...(form.allow ? { code } : { error: "access_denied" }) });
        return response.writeHead(303, { Location: `${query.redirect_uri}?${result}` }).end();
      }
      case "POST /token":
        return json(...redeem(form, incoming.headers.authorization));
      default:
        return json(404, {});
    }
  });
  // To the browser, localhost is another site than 127.0.0.1.
  const issuer = { url: `http://localhost:${site.port}`, stop: site.stop, issue, claims: {}, failure: 0 };
  return issuer;
}
