/**
 * Enqueues jobs in the application's own transaction, and commits a handler's changes once. It is for Node.js, and imports no driver or ORM.
 * `carillon outbox schema` prints the tables, and `carillon outbox run` turns committed rows into jobs.
 *
 * `enqueue` inserts a job into the outbox as part of the connection's transaction. A delay counts from when the relay creates the job.
 *
 * `once` calls a function in a transaction that commits at most once for the execution. Later deliveries get the stored result without
 * a call, and a concurrent one waits for the first. If the function throws, the transaction is rolled back and the next attempt calls
 * it again. The function must not end the transaction, and its effects outside the transaction may be repeated. The result is stored as
 * JSON, at most 256 KiB, for a kind's handler to return. `onceBytes` is the same for a handler that returns bytes.
 *
 * `pruneOnce` deletes old records of `once` in small batches. A delivery after its record was deleted takes effect again, so the age must
 * exceed all retries, the retention of dead letters, and the age of any backup that may be restored.
 */
export type { SqlAdapter } from "./sql-adapter.js";
export type { MySqlConnection, MySqlPool, PgClient, PgPool, SqliteDatabase } from "./sql-drivers.js";
export { mysql } from "./sql-mysql.js";
export type { OnceOptions } from "./sql-once.js";
export type { Job, OutboxOptions } from "./sql-outbox.js";
export { postgresql } from "./sql-postgresql.js";
export { sqlite } from "./sql-sqlite.js";
