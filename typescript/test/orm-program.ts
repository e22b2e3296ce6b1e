// Uses each ORM's query builder inside once. sql.test.ts runs it as a minified bundle.
import { create } from "@bufbuild/protobuf";
import { Execution } from "@carillon-scheduler/client";
import { postgresql } from "@carillon-scheduler/client/sql";
import { LeaseSchema } from "@carillon-scheduler/client/v1";
import { drizzle } from "drizzle-orm/node-postgres";
import { pgTable, text } from "drizzle-orm/pg-core";
import knex from "knex";
import { Kysely, PostgresDialect } from "kysely";
import pg from "pg";

const connectionString = process.argv[2];
const pool = new pg.Pool({ connectionString });
const effects = pgTable("effects", { name: text().notNull() });
const delivery = (executionId: string) => new Execution(create(LeaseSchema, { executionId }));
const [row, job] = [{ name: "bundled" }, { queue: "bundled" }];

async function main() {
  const viaDrizzle = await postgresql.once(drizzle(pool, { schema: { effects } }), delivery("drizzle"), async (tx) => {
    await postgresql.enqueue(tx, job);
    // @ts-expect-error The transaction knows the schema.
    void tx.query.missing;
    return tx.insert(effects).values(row).returning();
  });
  const kysely = new Kysely<{ effects: typeof row }>({ dialect: new PostgresDialect({ pool }) });
  const viaKysely = await postgresql.once(kysely, delivery("kysely"), async (tx) => {
    await postgresql.enqueue(tx, job);
    // @ts-expect-error The transaction knows the schema.
    tx.insertInto("missing");
    return tx.insertInto("effects").values(row).returningAll().execute();
  });
  const db = knex({ client: "pg", connection: connectionString });
  const viaKnex = await postgresql.once(db, delivery("knex"), async (tx) => {
    await postgresql.enqueue(tx, job);
    return tx<typeof row>("effects").insert(row).returning("name");
  });
  console.log([...viaDrizzle, ...viaKysely, ...viaKnex].map(({ name }) => name).join());
  await Promise.all([pool.end(), db.destroy()]);
}

void main();
