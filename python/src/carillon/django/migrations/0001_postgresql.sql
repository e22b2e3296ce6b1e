CREATE TABLE IF NOT EXISTS carillon_outbox (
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
  created_at      BIGINT NOT NULL DEFAULT CAST(EXTRACT(EPOCH FROM statement_timestamp()) * 1000 AS BIGINT)
);

CREATE INDEX IF NOT EXISTS carillon_outbox_due ON carillon_outbox (next_try, id) WHERE state = 'pending';

CREATE INDEX IF NOT EXISTS carillon_outbox_sequence ON carillon_outbox (sequence_key, id) WHERE sequence_key IS NOT NULL;

CREATE TABLE IF NOT EXISTS carillon_once (
  id         TEXT COLLATE "C" PRIMARY KEY,
  fencing    BIGINT NOT NULL,
  result     BYTEA,
  created_at BIGINT NOT NULL DEFAULT CAST(EXTRACT(EPOCH FROM statement_timestamp()) * 1000 AS BIGINT)
);

CREATE INDEX IF NOT EXISTS carillon_once_age ON carillon_once (created_at);
