// The cluster, tenants, tokens and the audit log.
import { MARKUP, expect, test } from "./fixtures.js";
import { startServer } from "./server.js";

test("the cluster's page shows nodes, shards and the last verification", async ({ page, open, api, checkPage }) => {
  await api("ClusterService/VerifyCluster");
  await open("cluster");
  await expect(page.getByRole("region", { name: "Nodes" })).toContainText("4 shards");
  await expect(page.getByRole("region", { name: "Shards" }).getByText("Healthy")).toHaveCount(4);
  await expect(page.getByText("oldest of all shards")).toBeVisible();
  await checkPage("cluster");
});

test("many shards are tiles above a short table", async ({ page, checkPage }) => {
  const server = await startServer({ secured: false, args: ["--shards", "24"] });
  try {
    await page.goto(`${server.url}/console/cluster`);
    const rows = page.getByRole("region", { name: "Shards" }).getByRole("rowheader");
    await expect(rows).toHaveCount(16);
    await checkPage("cluster-large");
    await page.locator(".shard-tiles").getByText("20", { exact: true }).click();
    await expect(rows).toHaveText(["20"]);
    await page.getByRole("link", { name: "Show all" }).click();
    await expect(rows.nth(23)).toBeVisible();

    await page.getByRole("link", { name: "Tokens" }).click();
    await expect(page.getByText("Authentication is off")).toBeVisible();
    await expect(page.getByRole("heading", { name: "No tokens" })).toBeVisible();
    await page.goto("about:blank");
  } finally {
    await server.stop();
  }
});

test("a tenant without settings is found, limited, paused and resumed", async ({ page, open, api, tenant, createJob, checkPage }) => {
  const settings = async () => (await api("TenantService/GetTenant", { name: tenant })).tenant;
  for (let i = 0; i < 2; i++) await createJob({ schedule: { delay: "3600s" } });
  await open("tenants", { tenant: "default" });
  await page.getByRole("link", { name: "Count jobs" }).click();
  await expect(page.getByRole("row", { name: tenant }).getByRole("cell").nth(1)).toHaveText("2");
  await page.getByRole("link", { name: tenant }).click();
  await expect(page.getByText("Usage is counted only for a tenant that has a quota")).toBeVisible();

  await page.getByRole("link", { name: "Change limits" }).click();
  await page.getByLabel("Rate").fill("100/s");
  await page.getByLabel("Pending jobs").fill("2");
  await page.getByLabel("Stored data").fill("10 GiB");
  await page.getByRole("button", { name: "Save the limits" }).click();
  await expect(page.locator(".usage", { hasText: "Pending jobs" })).toContainText("2 of 2");
  await expect(page.getByText("This tenant has reached a quota")).toBeVisible();
  expect(await settings()).toMatchObject({ maxPendingJobs: "2", maxStoredBytes: String(10 * 2 ** 30), startRate: { starts: 100 } });

  await page.getByText("Pause", { exact: true }).click();
  await page.getByLabel("Reason").fill(MARKUP);
  await page.getByRole("button", { name: "Pause the tenant" }).click();
  await expect(page.locator("#tenant .notice.warn")).toContainText(MARKUP);
  expect(await settings()).toMatchObject({ paused: true, maxPendingJobs: "2" });
  await checkPage("tenant");
  await page.getByRole("main").getByRole("link", { name: "Tenants" }).click();
  await expect(page.getByRole("row", { name: tenant })).toContainText("Paused");
  await checkPage("tenants");

  await page.getByLabel("Name of a tenant").fill(tenant);
  await page.keyboard.press("Enter");
  await page.getByText("Resume", { exact: true }).click();
  await page.getByRole("button", { name: "Resume the tenant" }).click();
  await expect(page.getByRole("status")).toHaveText("The tenant is resumed.");
  expect((await settings()).paused).toBeFalsy();
});

test("a token's secret is shown once and kept out of addresses and cookies, and revoking ends it", async ({ page, open, api, tenant, checkPage }) => {
  const name = `ci-${tenant}`;
  const grants = [{ role: "ROLE_VIEWER", tenants: ["acme-*"], queues: ["*"] }];
  await api("AccessService/PutBinding", { name: tenant, binding: { claim: "groups", value: MARKUP, grants } });
  const seen = [];
  page.on("response", (response) => seen.push(response.allHeaders().then((headers) => response.url() + JSON.stringify(headers))));
  await open("tokens");
  await page.getByRole("link", { name: "Create a token" }).click();
  await page.getByLabel("Name").fill(name);
  await page.getByLabel("Role").selectOption("worker");
  await page.getByLabel("Tenants").fill(`${tenant}, other-*`);
  const create = page.getByRole("button", { name: "Create the token" });
  await create.click();
  await expect(page.getByRole("alert")).toContainText("cannot name tenants");
  await checkPage("token-create");

  await page.getByLabel("Role").selectOption("producer");
  await page.getByLabel("May read payloads").check();
  const [creation] = await Promise.all([page.waitForRequest(/token-create/), create.dblclick()]);
  const secret = await page.getByLabel("Secret").inputValue();
  expect(await api("AccessService/WhoAmI", {}, secret)).toMatchObject({
    identity: `token:${name}`,
    grants: [{ role: "ROLE_PRODUCER", tenants: [tenant, "other-*"], queues: ["*"], readPayloads: true }],
  });
  await checkPage("token-created");
  const again = await page.request.fetch(creation);
  expect(again.status()).toBe(409);
  expect(await again.text()).not.toContain(secret);

  await page.getByRole("link", { name: "Done" }).click();
  await expect(page.getByRole("row", { name })).toContainText(`Producer for tenants ${tenant}, other-* in all queues, may read payloads`);
  await expect(page.getByRole("region", { name: "Bindings" })).toContainText(MARKUP);
  expect((await Promise.all(seen)).join() + (await page.content())).not.toContain(secret);
  await checkPage("tokens");

  await page.getByRole("button", { name: `Revoke ${name}` }).click();
  await checkPage("token-revoke");
  const [revocation] = await Promise.all([page.waitForRequest(/token-revoke/), page.getByRole("button", { name: "Revoke the token" }).click()]);
  await expect(page.getByRole("status")).toHaveText(`Token ${name} was revoked.`);
  await expect(api("AccessService/WhoAmI", {}, secret)).rejects.toMatchObject({ code: "unauthenticated" });

  const successor = await api("AccessService/CreateToken", { name, grants });
  expect(await (await page.request.fetch(revocation)).text()).toContain("was left alone");
  await api("AccessService/WhoAmI", {}, successor.secret);
});

test("the audit log is filtered through its address and read in pages", async ({ page, open, api, queue, checkPage }) => {
  for (let i = 0; i < 52; i++) await api("QueueService/UpdateQueue", { name: queue, queue: { paused: true, pauseReason: MARKUP } });
  await api("QueueService/DeleteQueue", { name: queue, expectedVersion: 1000 }).catch(() => {});
  await open("audit");
  await checkPage("audit");
  await page.getByRole("link", { name: `queue/${queue}` }).first().click();
  await expect(page.getByLabel("Target")).toHaveValue(`queue/${queue}`);
  await page.getByLabel("From").fill("1h ago");
  await page.getByLabel("Category").selectOption("change");
  await page.getByRole("button", { name: "Filter" }).click();
  await expect(page).toHaveURL(/category=change/);
  await expect(page.getByRole("row").nth(1)).toContainText(/admin-token.*DeleteQueue.*Aborted/s);
  await expect(page.getByRole("rowheader")).toHaveCount(50);
  await page.getByRole("link", { name: "Next page" }).click();
  await expect(page.getByRole("rowheader")).toHaveCount(3);

  await open("audit", { actor: MARKUP });
  await expect(page.getByRole("heading", { name: "No records match" })).toBeVisible();
  await open("audit", { since: "yesterday-ish" });
  await expect(page.getByRole("alert")).toContainText("neither a time");
});

test("a viewer of one tenant sees only that tenant, and no administration", async ({ page, open, tenant, signInAs }) => {
  await signInAs("viewer", { tenants: [tenant] });
  await open("tenants");
  await expect(page.getByRole("rowheader")).toHaveText([tenant]);
  await page.getByRole("main").getByRole("link", { name: tenant }).click();
  await expect(page.getByRole("heading", { name: "Usage" })).toBeVisible();
  await expect(page.getByRole("main").getByText(/^(Pause|Change limits)$/)).toHaveCount(0);
  for (const name of ["cluster", "tokens", "token-create", "audit", "tenant-limits"]) expect((await open(name)).status(), name).toBe(403);
});
