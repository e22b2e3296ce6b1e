CREATE TABLE IF NOT EXISTS carillon_outbox (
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
  created_at      BIGINT NOT NULL DEFAULT (TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(3)) DIV 1000),
  INDEX carillon_outbox_due (state, next_try, id),
  INDEX carillon_outbox_sequence (sequence_key, id)
) ENGINE = InnoDB CHARACTER SET utf8mb4 COLLATE utf8mb4_bin;

CREATE TABLE IF NOT EXISTS carillon_once (
  id         VARBINARY(512) NOT NULL PRIMARY KEY,
  fencing    BIGINT NOT NULL,
  result     MEDIUMBLOB,
  created_at BIGINT NOT NULL DEFAULT (TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(3)) DIV 1000),
  INDEX carillon_once_age (created_at)
) ENGINE = InnoDB;
