// What all pages share: signing in, protection against forged forms, path prefixes, themes and the keyboard.
import { request } from "node:http";
import { MARKUP, expect, signIn, test } from "./fixtures.js";
import { startServer } from "./server.js";
import { startSite } from "./sites.js";

/** Serves `handle` on loopback while `use` runs. */
async function withSite(handle, use) {
  const site = await startSite(handle);
  try {
    await use(`http://127.0.0.1:${site.port}`);
  } finally {
    await site.stop();
  }
}

test("a visitor signs in, arrives at the page that was asked for, and signs out", async ({ page, server, checkPage }) => {
  await page.context().clearCookies();
  await page.goto(`${server.url}/console/?window=1h`);
  await expect(page.getByRole("heading", { name: "Sign in to Carillon" })).toBeVisible();

  await page.getByLabel("Token").fill(MARKUP);
  await page.keyboard.press("Enter");
  await expect(page.getByRole("alert")).toContainText("not valid");
  await checkPage("sign-in");

  await page.getByLabel("Token").fill(` ${server.adminToken} `);
  await page.keyboard.press("Enter");
  await expect(page).toHaveURL(`${server.url}/console/?window=1h`);
  await expect(page.getByRole("banner")).toContainText("admin-token");
  const session = (await page.context().cookies()).find((cookie) => cookie.name.startsWith("carillon_session"));
  expect(session).toMatchObject({ httpOnly: true, sameSite: "Lax", path: "/console" });
  expect(session.value).not.toContain(server.adminToken);

  await page.getByRole("button", { name: "Sign out" }).click();
  await expect(page.getByRole("status")).toHaveText("You have signed out.");
  await page.goto(server.url);
  await expect(page.getByRole("heading", { name: "Sign in to Carillon" })).toBeVisible();
});

test("revoking a token ends its session, and an open page says so", async ({ page, open, api, signInAs, refresh }) => {
  const name = await signInAs("viewer");
  await open("");
  await api("AccessService/RevokeToken", { name });
  await refresh();
  await expect(page.getByRole("status")).toContainText("Your session has ended");
  await page.reload();
  await expect(page.getByRole("heading", { name: "Sign in to Carillon" })).toBeVisible();
});

test("the menu and the tenant picker offer only what the visitor may read", async ({ page, server, api, tenant, signInAs }) => {
  await api("TenantService/CreateTenant", { tenant: { name: `${tenant}-other` } });
  await signInAs("viewer", { tenants: [tenant] });
  await page.goto(`${server.url}/console/`);
  const menu = page.getByRole("navigation", { name: "Main" });
  await expect(menu.getByRole("link", { name: "Jobs" })).toHaveAttribute("href", `jobs?tenant=${tenant}`);
  await expect(menu.getByRole("link", { name: /Cluster|Tokens|Audit/ })).toHaveCount(0);
  await page.locator("#tenant-picker summary").click();
  await expect(page.locator("#tenant-picker").getByRole("link")).toHaveText([tenant]);
});

test("without authentication, the root opens the overview", async ({ page, refresh }) => {
  const server = await startServer({ secured: false });
  try {
    await page.goto(server.url);
    await expect(page).toHaveURL(`${server.url}/console/`);
    await expect(page.getByRole("heading", { name: "Overview" })).toBeVisible();
    await expect(page.getByRole("button", { name: "Sign out" })).toHaveCount(0);
  } finally {
    await server.stop();
  }
  await refresh();
  await expect(page.getByRole("status")).toHaveText("This page is out of date. The server cannot be reached.");
});

test("another site can link to the console, but cannot submit its forms", async ({ page, server, open }) => {
  await open("");
  // Cookies do not depend on the port, so a site on the same host could even learn the form token.
  const token = await page.locator("[name=form_token]").first().inputValue();
  const html = `<a href="${server.url}/console/">link</a>
    <form method=post action="${server.url}/console/sign-out"><input name=form_token value="${token}"><button>post</button></form>`;
  await withSite(
    (_, response) => response.setHeader("Content-Type", "text/html").end(html),
    async (site) => {
      await page.goto(site);
      const [response] = await Promise.all([page.waitForResponse(/sign-out/), page.getByRole("button").click()]);
      expect(response.status()).toBe(403);
      await page.waitForURL(/sign-out/);
      await page.goto(site);
      await page.getByRole("link").click();
      await expect(page.getByRole("button", { name: "Sign out" })).toBeVisible();
    },
  );
});

test("the console works behind a proxy that adds a path prefix and changes Host", async ({ page, server }) => {
  const outside = [];
  const proxy = (incoming, response) => {
    if (!incoming.url.startsWith("/ops/jobs/")) return outside.push(incoming.url), response.writeHead(404).end();
    const headers = { ...incoming.headers, host: new URL(server.url).host };
    const forward = (reply) => reply.pipe(response.writeHead(reply.statusCode, reply.headers));
    incoming.pipe(request(server.url + incoming.url.slice("/ops/jobs".length), { method: incoming.method, headers }, forward));
  };
  await withSite(proxy, async (site) => {
    await page.context().clearCookies();
    await page.goto(`${site}/ops/jobs/`);
    await expect(page).toHaveURL(`${site}/ops/jobs/console/sign-in?next=.%2F`);
    await signIn(page, `${site}/ops/jobs/console/`, server.adminToken);
    const menu = page.getByRole("navigation", { name: "Main" }).getByRole("listitem");
    for (const label of await menu.allTextContents()) {
      await menu.getByRole("link", { name: label }).click();
      await expect(page.getByRole("heading", { level: 1 })).toContainText(label);
      expect(page.url()).toContain(`${site}/ops/jobs/console/`);
      expect(await page.locator('[href^="/"], [action^="/"], [src^="/"]').count()).toBe(0);
    }
    await expect(page.locator("body")).toHaveCSS("display", "grid");
    await page.getByRole("button", { name: "Sign out" }).click();
    await expect(page).toHaveURL(`${site}/ops/jobs/console/sign-in`);
  });
  expect(outside).toEqual([]);
});

test("the keyboard reaches the content, the search box and the tenant picker", async ({ page, open }) => {
  await open("");
  await page.keyboard.press("Tab");
  await expect(page.getByRole("link", { name: "Skip to the content" })).toBeFocused();
  await page.keyboard.press("/");
  await expect(page.getByRole("searchbox")).toBeFocused();
  await page.keyboard.press("Tab");
  await page.keyboard.press("Enter");
  await expect(page.getByLabel("Another tenant")).toBeVisible();
  await page.keyboard.press("Escape");
  await expect(page.getByLabel("Another tenant")).toBeHidden();
  await page.keyboard.press("Enter");
  await page.getByLabel("Another tenant").fill("shop");
  await page.keyboard.press("Enter");
  await expect(page).toHaveURL(/\?tenant=shop$/);
});

test("the chosen theme and the browser's time zone are remembered", async ({ page, open }) => {
  await open("");
  await expect(page.getByRole("contentinfo")).toContainText("Times are in America/New_York.");
  await page.emulateMedia({ colorScheme: "dark" });
  await expect(page.getByRole("button", { name: "Light theme" })).toBeVisible();
  await page.emulateMedia({ colorScheme: "light" });
  await page.getByRole("button", { name: "Dark theme" }).click();
  await page.reload();
  await expect(page.locator("body")).toHaveCSS("background-color", "rgb(15, 18, 24)");
});

test("an unknown page is an error with a way back", async ({ page, open, checkPage }) => {
  expect((await open("nowhere", { tenant: MARKUP })).status()).toBe(404);
  await expect(page.getByRole("link", { name: "Go to the overview" })).toBeVisible();
  await checkPage("error");
});

test("an address that is not UTF-8 is bad input", async ({ page, server }) => {
  expect((await page.goto(`${server.url}/console/search?q=%ff`)).status()).toBe(400);
  await expect(page.getByText('The value of "q" is not valid UTF-8.')).toBeVisible();
});

test.describe("without JavaScript", () => {
  test.use({ javaScriptEnabled: false });

  test("signing in and out works", async ({ page, server }) => {
    await page.context().clearCookies();
    await signIn(page, `${server.url}/console/`, server.adminToken);
    await expect(page.getByRole("contentinfo")).toContainText("Times are in UTC.");
    await page.getByRole("button", { name: "Sign out" }).click();
    await expect(page.getByRole("status")).toHaveText("You have signed out.");
  });
});
