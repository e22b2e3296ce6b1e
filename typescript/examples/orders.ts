import { connectFromEnv, Kind, route, work } from "@carillon-scheduler/client/node";
import { postgresql } from "@carillon-scheduler/client/sql";
import pg from "pg";

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
const reserve = new Kind<{ item: string }>("reserve", { queue: "orders" });

// The order and its job commit together.
const tx = await pool.connect();
try {
  await tx.query("BEGIN");
  await tx.query("INSERT INTO orders (item) VALUES ('bell')");
  await postgresql.enqueue(tx, reserve.job({ item: "bell" }));
  await tx.query("COMMIT");
} catch (error) {
  await tx.query("ROLLBACK");
  throw error;
} finally {
  tx.release();
}

// The stock goes down once, however often the job is delivered.
const handler = reserve.handle(({ item }, execution) =>
  postgresql.once(pool, execution, async (tx) => {
    await tx.query("UPDATE stock SET count = count - 1 WHERE item = $1", [item]);
  }),
);
const carillon = connectFromEnv();
await work(carillon, { queues: ["orders"] }, route(handler));
carillon.close();
await pool.end();
