// Signing in through OpenID Connect, and behind a proxy that serves plain HTTP.
import { randomUUID } from "node:crypto";
import { writeFile } from "node:fs/promises";
import { test as base, expect, signIn } from "./fixtures.js";
import { startCluster, startServer } from "./server.js";
import { startIssuer, startProxy } from "./sites.js";

const test = base.extend({
  /** Waits for a server to start, and stops it when the test ends. */
  // eslint-disable-next-line no-empty-pattern
  own: async ({}, use) => {
    const servers = [];
    await use(async (starting) => (servers.push(await starting), starting));
    await Promise.all(servers.flat().map((server) => server.stop()));
  },
});

const grants = [{ role: "ROLE_ADMIN" }];
const bindAda = (server) => server.call("AccessService/PutBinding", { name: "ada", binding: { claim: "email", value: "ada@example.com", grants } });
const oidcFlags = (issuer, url) => ["--oidc-issuer", issuer.url, "--oidc-audience", "api", "--oidc-client-id", "console", "--console-url", url];

async function visitProvider(page, choice = "Allow") {
  await page.getByRole("link", { name: "Sign in with your identity provider" }).click();
  await page.getByRole("button", { name: choice }).click();
}

test("a sign-in through OpenID Connect begins, ends and is used on different nodes behind a proxy", async ({ page, own }, info) => {
  const issuer = await own(startIssuer({ console: "client-secret" }));
  issuer.claims = { groups: Array.from({ length: 100 }, () => randomUUID()) }; // too many for one cookie
  const proxy = await own(startProxy("/ops", (path) => nodes[path.includes("oidc-start") ? 1 : path.includes("oidc-callback") ? 2 : 0]));
  const url = `http://jobs.test:${proxy.port}/ops/console/`;
  await writeFile(info.outputPath("secret"), "client-secret\n");
  const nodes = await own(startCluster(info.outputPath(), [...oidcFlags(issuer, url), "--oidc-client-secret-file", info.outputPath("secret")]));
  for (const node of nodes) await expect(() => bindAda(node)).toPass();

  await page.goto(`${url}jobs?queue=mail`);
  await visitProvider(page);
  await expect(page).toHaveURL(`${url}jobs?queue=mail`);
  await expect(page.getByRole("banner")).toContainText("oidc:ada");

  await page.getByRole("button", { name: "Sign out" }).click();
  await expect(page.getByRole("status")).toHaveText("You have signed out.");
  expect((await page.context().cookies(url)).filter((cookie) => /session|oidc/.test(cookie.name))).toEqual([]);
});

test("a failed sign-in through OpenID Connect says why, and can be repeated", async ({ page, own, checkPage }) => {
  const issuer = await own(startIssuer({ console: "" }));
  const proxy = await own(startProxy("", () => server));
  const url = `http://127.0.0.1:${proxy.port}/console/`;
  const server = await own(startServer({ args: oidcFlags(issuer, url) }));
  await bindAda(server);

  await page.goto(`${server.url}/console/workers`);
  await visitProvider(page, "Deny");
  await expect(page.getByRole("alert")).toContainText("access_denied");
  await checkPage("sign-in-oidc");
  for (const [claims, failure, message] of [
    [{ nonce: "other" }, 0, "another attempt"],
    [{ nonce: undefined }, 0, "another attempt"],
    [{ aud: "api" }, 0, "another client"],
    [{ azp: "other" }, 0, "another client"],
    [{ exp: 1 }, 0, "has expired"],
    [{ email_verified: false }, 0, "the issuer has not verified it"],
    [{}, 400, "invalid_grant"],
    [{}, 503, "not available"],
  ]) {
    Object.assign(issuer, { claims, failure });
    await visitProvider(page);
    await expect(page.getByRole("alert")).toContainText(message);
  }
  issuer.failure = 0;
  await visitProvider(page);
  await expect(page).toHaveURL(`${url}workers`);
});

test("a JWT from an extra issuer signs in through a binding that names the issuer", async ({ page, own }) => {
  const issuer = await own(startIssuer({}));
  const server = await own(startServer({ args: ["--oidc-extra-issuer", `name=ci url=${issuer.url} audience=api`] }));
  const jwt = { issuer: "ci", claim: "sub", value: "repo:acme/", match: "CLAIM_MATCH_PREFIX" };
  await server.call("AccessService/PutBinding", { name: "deploy", binding: { jwt, grants } });
  await signIn(page, `${server.url}/console/`, issuer.issue({ aud: "api", sub: "repo:acme/shop" }));
  await page.goto(`${server.url}/console/tokens`);
  await expect(page.getByRole("banner")).toContainText("oidc/ci:repo:acme/shop");
  await expect(page.getByRole("region", { name: "Bindings" })).toContainText("Claim sub starting with repo:acme/ from ci");
});

for (const args of [[], ["--insecure"]]) {
  test(`over plain HTTP, a proxy that changes Host leads to a page that names the setting ${args}`, async ({ page, own }) => {
    let server = await own(startServer({ args }));
    const proxy = await own(startProxy("", () => server));
    const url = `http://jobs.test:${proxy.port}/console/`;
    await page.goto(url);
    await page.getByLabel("Token").fill(server.adminToken);
    const [refusal] = await Promise.all([page.waitForResponse((r) => r.request().method() === "POST"), page.keyboard.press("Enter")]);
    expect(await refusal.text()).toContain(`--console-url ${url}`);
    await expect(page.getByRole("main")).toContainText("Host header");

    server = await own(startServer({ args: [...args, "--console-url", url] }));
    await signIn(page, url, server.adminToken);
  });
}
