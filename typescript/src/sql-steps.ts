/** Keeps a durable step from being recorded while a rollback could still undo what its function has written. */
import { nodeRuntime } from "./durable/runtime.js";
import type { SqlAdapter } from "./sql-adapter.js";
import type { PgClient } from "./sql-drivers.js";
import { drizzleState, isDrizzle } from "./sql-drizzle.js";
import { isKnex } from "./sql-knex.js";
import { isKysely } from "./sql-kysely.js";
import { isPostgresJs } from "./sql-postgres-js.js";

type Probe = [library: string, isOpen: () => Promise<boolean> | boolean];

/** Fails the running step, if there is one, unless the transaction `tx` has ended when the step's function returns. */
export function requireEndWithStep(tx: object, adapter: SqlAdapter): void {
  const step = nodeRuntime.currentStep();
  const probe = step && probeOf(tx, adapter);
  if (probe) {
    const [library, isOpen] = probe;
    const problem =
      `has left its changes in an open transaction of ${library}, whose rollback would not undo the recorded step; ` +
      "begin and commit the transaction inside the step's function";
    (step.checks ??= []).push(async () => ((await isOpen()) ? problem : undefined));
  }
}

/** There is none if the transaction cannot be told from a later one on the same connection. */
function probeOf(tx: object, adapter: SqlAdapter): Probe | undefined {
  const acceptsStatements = () => adapter.runStatement("SELECT 1", []).then(Boolean, () => false);
  if (isDrizzle(tx)) {
    if (!("rollback" in tx)) {
      return undefined;
    }
    const state = drizzleState(tx);
    const isOpen = state ? () => state.isOpen : probeOf(tx.session.client, adapter)?.[1];
    return isOpen && ["Drizzle", isOpen];
  }
  if (isKnex(tx)) {
    if (tx.parentTransaction) {
      return probeOf(tx.parentTransaction, adapter); // Releasing a savepoint commits nothing.
    }
    return tx.isTransaction ? ["Knex", () => !tx.isCompleted()] : undefined;
  }
  if (isKysely(tx)) {
    return tx.isTransaction ? ["Kysely", acceptsStatements] : undefined;
  }
  if (isPostgresJs(tx)) {
    return tx.savepoint && ["Postgres.js", acceptsStatements];
  }
  // A pool of pg gives a client a new release function each time that it lends it, and a released client may have been lent again.
  const client = tx as PgClient & { release?: unknown };
  const { release } = client;
  return "getTransactionStatus" in client ? ["pg", () => client.release === release && client.getTransactionStatus?.() !== "I"] : undefined;
}
