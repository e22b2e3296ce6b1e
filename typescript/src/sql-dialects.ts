/** The SQL that differs between databases. */
import type { Dialect, Values } from "./sql-adapter.js";

interface Fragments {
  /** The database's time in milliseconds. */
  now: string;
  /** Makes an insert skip a duplicate key. MySQL fails instead, without ending the transaction. */
  onConflict: string;
  /** Makes a query see a row that was committed after the transaction's snapshot. */
  readLatest: string;
  /** True if statements commit by themselves after a rollback. */
  autocommits: string;
  /** Text that distinguishes a row of `carillon_once` from one with the same id in another database. */
  fingerprint: string;
}

export const fragments: Record<Dialect, Fragments> = {
  postgresql: {
    now: "CAST(EXTRACT(EPOCH FROM statement_timestamp()) * 1000 AS BIGINT)",
    onConflict: "ON CONFLICT DO NOTHING",
    readLatest: "",
    autocommits: "TRUE",
    fingerprint: "concat_ws(' ', created_at, tableoid, current_database(), pg_postmaster_start_time() - to_timestamp(0))",
  },
  mysql: {
    now: "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(3)) DIV 1000",
    onConflict: "",
    readLatest: "LOCK IN SHARE MODE",
    autocommits: "@@autocommit",
    fingerprint: "CONCAT_WS(' ', created_at, DATABASE(), @@hostname, @@port)",
  },
  sqlite: {
    now: "CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER)",
    onConflict: "ON CONFLICT DO NOTHING",
    readLatest: "",
    autocommits: "1",
    fingerprint: "created_at || (SELECT file FROM pragma_database_list WHERE name = 'main')",
  },
};

/** Converts a statement with `?` placeholders, and its values, for an adapter. */
export function inDialect(dialect: Dialect, sql: string, values: Values): [string, Values] {
  if (dialect === "postgresql") {
    let n = 0;
    return [sql.replaceAll("?", () => `$${++n}`), values];
  }
  // ORMs let mysql2 escape strings with backslashes, which is wrong in the mode NO_BACKSLASH_ESCAPES. Bytes are sent in hexadecimal.
  return [sql, dialect === "mysql" ? values.map((value) => (typeof value === "string" && /\W/.test(value) ? Buffer.from(value) : value)) : values];
}

/** Returns the statement that deletes a batch of old records. */
export function pruneStatement(dialect: Dialect, ageMs: number): string {
  if (!Number.isSafeInteger(ageMs) || ageMs < 1) {
    throw new RangeError(`pruneOnce: want an age of a whole number of milliseconds, 1 or more, is ${ageMs}`);
  }
  const old = `FROM carillon_once WHERE created_at < ${fragments[dialect].now} - ${ageMs} ORDER BY created_at LIMIT 1000`;
  return dialect === "mysql" ? `DELETE ${old}` : `DELETE FROM carillon_once WHERE id IN (SELECT id ${old})`;
}
