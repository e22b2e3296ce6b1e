// Creates the shop's tables and Carillon's. With drizzle-kit, put the output of `carillon outbox schema` in a custom migration.
import { execFileSync } from "node:child_process";
import { pool } from "./db.js";

await pool.query(`
  CREATE TABLE IF NOT EXISTS orders (id text PRIMARY KEY, cents integer NOT NULL);
  CREATE TABLE IF NOT EXISTS invoices (order_id text NOT NULL, cents integer NOT NULL);
  CREATE TABLE IF NOT EXISTS ledger (id serial PRIMARY KEY, order_id text NOT NULL, action text NOT NULL);
`);
await pool.query(execFileSync("carillon", ["outbox", "schema", "--database", "postgresql"], { encoding: "utf8" }));
await pool.end();
