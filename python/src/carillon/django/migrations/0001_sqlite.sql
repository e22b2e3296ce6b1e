CREATE TABLE IF NOT EXISTS carillon_outbox (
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
  created_at      INTEGER NOT NULL DEFAULT (CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER))
);

CREATE INDEX IF NOT EXISTS carillon_outbox_due ON carillon_outbox (next_try, id) WHERE state = 'pending';

CREATE INDEX IF NOT EXISTS carillon_outbox_sequence ON carillon_outbox (sequence_key, id) WHERE sequence_key IS NOT NULL;

CREATE TABLE IF NOT EXISTS carillon_once (
  id         TEXT NOT NULL PRIMARY KEY,
  fencing    INTEGER NOT NULL,
  result     BLOB,
  created_at INTEGER NOT NULL DEFAULT (CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER))
);

CREATE INDEX IF NOT EXISTS carillon_once_age ON carillon_once (created_at);
