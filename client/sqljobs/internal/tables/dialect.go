// Package tables holds the tables' definitions, the SQL that differs between databases, and the logic of Once. Packages sqljobs and pgxjobs
// use it. It is safe for concurrent use.
//
// Times are stored as milliseconds since 1970, which every driver reads in the same way whatever its session's time zone.
package tables

import (
	"database/sql"
	"strconv"
	"strings"
)

// Unfinished is the result in a record of carillon_once while its function runs. Other transactions see it only if the function commits
// by itself. The Python and TypeScript clients use the same text.
const Unfinished = "[carillon: unfinished]"

// SQL describes one kind of database.
type SQL struct {
	// Schema holds the statements that create the tables and indexes, unless they exist.
	Schema []string
	// Now is an expression for the database's time, and JobSize one for the length of the job column in bytes.
	Now, JobSize string
	// IsReadOnly is true on a standby.
	IsReadOnly string

	// Isolation is the level of the relay's transactions. At a stricter one, MySQL's gap locks would block producers.
	Isolation sql.IsolationLevel
	// Prelude, if set, is the first statement of those transactions. LockRows is the clause that locks the rows of a claim.
	Prelude, LockRows string
	// DueRows names the outbox in a search for due rows. Update and Delete begin statements that select rows by id.
	DueRows, Update, Delete string

	// InsertOnce takes an id and a fencing number, and affects no row if the id exists.
	InsertOnce string
	// OnceIdentity is an expression that distinguishes a record from those with the same id in other databases.
	OnceIdentity string
	// PruneOnce takes an age in milliseconds, and deletes a bounded number of older records.
	PruneOnce string

	numberedParameters bool
}

// Bind rewrites the ? placeholders of a query for the database.
func (d *SQL) Bind(query string) string {
	if !d.numberedParameters {
		return query
	}
	var bound strings.Builder
	for i, part := range strings.Split(query, "?") {
		if i > 0 {
			bound.WriteString("$" + strconv.Itoa(i))
		}
		bound.WriteString(part)
	}
	return bound.String()
}

const (
	postgresNow = "CAST(EXTRACT(EPOCH FROM statement_timestamp()) * 1000 AS BIGINT)"
	mysqlNow    = "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(3)) DIV 1000"
	sqliteNow   = "CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER)"

	// postgresPrelude also makes the commit wait for the disk. If a crash lost the key that a claim has given a row, the row's job would
	// be created twice.
	postgresPrelude = "SELECT set_config('enable_sort', 'off', true), " +
		"CASE current_setting('synchronous_commit') WHEN 'off' THEN set_config('synchronous_commit', 'on', true) END"

	insertOnce = "INSERT INTO carillon_once (id, fencing, result) VALUES (?, ?, '" + Unfinished + "') ON CONFLICT DO NOTHING"

	dueIndex      = "CREATE INDEX IF NOT EXISTS carillon_outbox_due ON carillon_outbox (next_try, id) WHERE state = 'pending'"
	sequenceIndex = "CREATE INDEX IF NOT EXISTS carillon_outbox_sequence ON carillon_outbox (sequence_key, id) WHERE sequence_key IS NOT NULL"
	onceIndex     = "CREATE INDEX IF NOT EXISTS carillon_once_age ON carillon_once (created_at)"
)

// PostgreSQL is the dialect of PostgreSQL. Its statistics usually describe an empty outbox, so without the prelude the planner would
// sort the whole of a new backlog for every claim, instead of reading the beginning of the index.
var PostgreSQL = &SQL{
	Schema: []string{`CREATE TABLE IF NOT EXISTS carillon_outbox (
  id              BIGINT GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
  job             TEXT NOT NULL,
  idempotency_key TEXT,
  sequence_key    TEXT CHECK (octet_length(sequence_key) <= 255),
  state           TEXT NOT NULL DEFAULT 'pending',
  claim           BIGINT,
  tries           INTEGER NOT NULL DEFAULT 0,
  next_try        BIGINT NOT NULL DEFAULT 0,
  create_before   BIGINT,
  error           TEXT,
  created_at      BIGINT NOT NULL DEFAULT ` + postgresNow + `
)`, dueIndex, sequenceIndex, `CREATE TABLE IF NOT EXISTS carillon_once (
  id         TEXT COLLATE "C" PRIMARY KEY,
  fencing    BIGINT NOT NULL,
  result     BYTEA,
  created_at BIGINT NOT NULL DEFAULT ` + postgresNow + `
)`, onceIndex},
	Now: postgresNow, JobSize: "octet_length(job)", IsReadOnly: "current_setting('transaction_read_only') = 'on'",
	Isolation: sql.LevelReadCommitted, Prelude: postgresPrelude, LockRows: "FOR UPDATE SKIP LOCKED",
	DueRows: "carillon_outbox", Update: "UPDATE carillon_outbox", Delete: "DELETE FROM carillon_outbox",
	InsertOnce: insertOnce, PruneOnce: pruneOnce(postgresNow), numberedParameters: true,
	OnceIdentity: "concat_ws(' ', created_at, current_database(), tableoid, xmin)",
}

// MySQL is the dialect of MySQL. It names its indexes because InnoDB locks every row that it scans: a scan of a small table would
// wait for the uncommitted rows of producers. Keys are binary because the default collation ignores case.
var MySQL = &SQL{
	Schema: []string{`CREATE TABLE IF NOT EXISTS carillon_outbox (
  id              BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY,
  job             LONGTEXT NOT NULL,
  idempotency_key TEXT,
  sequence_key    VARBINARY(255),
  state           VARCHAR(16) NOT NULL DEFAULT 'pending',
  claim           BIGINT,
  tries           INTEGER NOT NULL DEFAULT 0,
  next_try        BIGINT NOT NULL DEFAULT 0,
  create_before   BIGINT,
  error           TEXT,
  created_at      BIGINT NOT NULL DEFAULT (` + mysqlNow + `),
  INDEX carillon_outbox_due (state, next_try, id),
  INDEX carillon_outbox_sequence (sequence_key, id)
) ENGINE = InnoDB CHARACTER SET utf8mb4 COLLATE utf8mb4_bin`, `CREATE TABLE IF NOT EXISTS carillon_once (
  id         VARBINARY(512) NOT NULL PRIMARY KEY,
  fencing    BIGINT NOT NULL,
  result     MEDIUMBLOB,
  created_at BIGINT NOT NULL DEFAULT (` + mysqlNow + `),
  INDEX carillon_once_age (created_at)
) ENGINE = InnoDB`},
	Now: mysqlNow, JobSize: "LENGTH(job)", IsReadOnly: "(@@read_only OR @@innodb_read_only)",
	Isolation: sql.LevelReadCommitted, LockRows: "FOR UPDATE SKIP LOCKED",
	DueRows:      "carillon_outbox FORCE INDEX (carillon_outbox_due)",
	Update:       "UPDATE carillon_outbox FORCE INDEX (PRIMARY)",
	Delete:       "DELETE carillon_outbox FROM carillon_outbox FORCE INDEX (PRIMARY)",
	InsertOnce:   "INSERT IGNORE INTO carillon_once (id, fencing, result) VALUES (?, ?, '" + Unfinished + "')",
	PruneOnce:    "DELETE FROM carillon_once WHERE created_at < " + mysqlNow + " - ? ORDER BY created_at LIMIT 1000",
	OnceIdentity: "CONCAT_WS(' ', created_at, DATABASE(), @@hostname, @@port)",
}

// SQLite is the dialect of SQLite. A transaction that begins with a write waits for the write lock, as BEGIN IMMEDIATE does, which
// database/sql has no way to ask for.
var SQLite = &SQL{
	Schema: []string{`CREATE TABLE IF NOT EXISTS carillon_outbox (
  id              INTEGER PRIMARY KEY AUTOINCREMENT,
  job             TEXT NOT NULL,
  idempotency_key TEXT,
  sequence_key    TEXT CHECK (length(CAST(sequence_key AS BLOB)) <= 255),
  state           TEXT NOT NULL DEFAULT 'pending',
  claim           INTEGER,
  tries           INTEGER NOT NULL DEFAULT 0,
  next_try        INTEGER NOT NULL DEFAULT 0,
  create_before   INTEGER,
  error           TEXT,
  created_at      INTEGER NOT NULL DEFAULT (` + sqliteNow + `)
)`, dueIndex, sequenceIndex, `CREATE TABLE IF NOT EXISTS carillon_once (
  id         TEXT NOT NULL PRIMARY KEY,
  fencing    INTEGER NOT NULL,
  result     BLOB,
  created_at INTEGER NOT NULL DEFAULT (` + sqliteNow + `)
)`, onceIndex},
	Now: sqliteNow, JobSize: "length(CAST(job AS BLOB))", IsReadOnly: "FALSE",
	Prelude: "DELETE FROM carillon_outbox WHERE id IS NULL",
	DueRows: "carillon_outbox", Update: "UPDATE carillon_outbox", Delete: "DELETE FROM carillon_outbox",
	InsertOnce: insertOnce, PruneOnce: pruneOnce(sqliteNow),
	OnceIdentity: "created_at || (SELECT file FROM pragma_database_list WHERE name = 'main')",
}

func pruneOnce(now string) string {
	return "DELETE FROM carillon_once WHERE id IN (SELECT id FROM carillon_once WHERE created_at < " + now + " - ? LIMIT 1000)"
}
