// The shop's tables and its connection pool.
import { drizzle, type NodePgDatabase } from "drizzle-orm/node-postgres";
import { integer, pgTable, serial, text } from "drizzle-orm/pg-core";
import pg from "pg";

export const orders = pgTable("orders", { id: text().primaryKey(), cents: integer().notNull() });
// It has no unique constraint: only once prevents a second invoice.
export const invoices = pgTable("invoices", { orderId: text("order_id").notNull(), cents: integer().notNull() });
export const ledger = pgTable("ledger", { id: serial().primaryKey(), orderId: text("order_id").notNull(), action: text().notNull() });

export const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL, connectionTimeoutMillis: 10_000, allowExitOnIdle: true });
// Without these listeners, pg ends the process when the database drops an idle or a busy connection.
pool.on("error", (error) => console.warn(`lost a database connection: ${error.message}`));
pool.on("connect", (client) => client.on("error", () => {}));

export const db = drizzle(pool);

/** Replaces `db.transaction`, which leaks its connection if BEGIN fails, as it can during a restart of the database. */
export const transaction: NodePgDatabase["transaction"] = async (body, config) => {
  const client = await pool.connect();
  return drizzle(client).transaction(body, config).finally(() => client.release());
};
