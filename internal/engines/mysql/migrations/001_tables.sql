-- One row for each event that a consumer received. The key is computed by the library (see inbox.KeyOf) and is all that
-- deduplication looks at; the text columns are for people to read, printable and cut to 255 bytes. All times are UTC. Events
-- that were claimed in one transaction have the same batch.
CREATE TABLE IF NOT EXISTS {ledger} (
    "key"        BINARY(16)   NOT NULL PRIMARY KEY,
    received_at  DATETIME(6)  NOT NULL DEFAULT (UTC_TIMESTAMP(6)),
    processed_at DATETIME(6),
    consumer     VARCHAR(255) NOT NULL,
    source       VARCHAR(255) NOT NULL,
    event_id     VARCHAR(255) NOT NULL,
    event_type   VARCHAR(255) NOT NULL,
    batch        BIGINT,
    KEY processed (processed_at, received_at)
) ENGINE = InnoDB DEFAULT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin;

-- The messages that a handler returned, for publishing them again when the event is delivered again. All messages of
-- one event are in one value, which keeps every byte.
CREATE TABLE IF NOT EXISTS {outputs} (
    "key"    BINARY(16) NOT NULL PRIMARY KEY,
    messages LONGBLOB   NOT NULL
) ENGINE = InnoDB DEFAULT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin;

-- What calls of other services returned while an event was handled, for the next attempt. A row is written in a transaction of
-- its own, so its event may not be on record yet.
CREATE TABLE IF NOT EXISTS {steps} (
    "key"   BINARY(16)     NOT NULL,
    step    VARBINARY(255) NOT NULL,
    result  LONGBLOB       NOT NULL,
    made_at DATETIME(6)    NOT NULL DEFAULT (UTC_TIMESTAMP(6)),
    PRIMARY KEY ("key", step),
    KEY made (made_at)
) ENGINE = InnoDB DEFAULT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin;

-- One row for each stored message that is not finished, and for each dead letter. Without an owner a row may be leased
-- from due_at on; with one, due_at is the end of its lease, of which lease is the owner's number. A row without due_at
-- is dead, or waits behind another row of its ordering key. queue is a hash of consumer and topic, and ordering_key one
-- of queue and ordering key. A requeued message goes before the others of its key. One that was sent with a delay is
-- not due before not_before, also when its turn comes earlier. Dead letters that were rejected are not out of attempts.
CREATE TABLE IF NOT EXISTS {payloads} (
    seq          BIGINT      NOT NULL AUTO_INCREMENT PRIMARY KEY,
    "key"        BINARY(16)  NOT NULL,
    queue        BINARY(16)  NOT NULL,
    ordering_key BIGINT,
    due_at       DATETIME(6),
    owner        BINARY(16),
    lease        BIGINT,
    attempts     INT         NOT NULL,
    dead_at      DATETIME(6),
    last_error   VARCHAR(2000),
    requeued     BOOLEAN     NOT NULL DEFAULT false,
    not_before   DATETIME(6),
    rejected     BOOLEAN     NOT NULL DEFAULT false,
    message      LONGBLOB    NOT NULL,
    UNIQUE KEY message_key ("key"),
    KEY due (queue, due_at),
    KEY turn (ordering_key, dead_at, due_at, requeued),
    KEY dead (dead_at)
) ENGINE = InnoDB DEFAULT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin;

-- The duty 'lead' belongs to the process that looks after the tables, until ends_at. Those with a number are locks of
-- ordering keys. A duty that begins with 'pause ' names a consumer that is paused. The others have when they were last done, and when they last failed, in whichever process.
CREATE TABLE IF NOT EXISTS {upkeep} (
    duty         VARCHAR(300) NOT NULL PRIMARY KEY,
    owner        BINARY(16),
    ends_at      DATETIME(6),
    succeeded_at DATETIME(6),
    failed_at    DATETIME(6),
    last_error   VARCHAR(2000)
) ENGINE = InnoDB DEFAULT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin;

CREATE TABLE IF NOT EXISTS {migrations} (
    version    INT         NOT NULL PRIMARY KEY,
    applied_at DATETIME(6) NOT NULL DEFAULT (UTC_TIMESTAMP(6))
) ENGINE = InnoDB DEFAULT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin;

INSERT INTO {migrations} (version) VALUES (1) ON DUPLICATE KEY UPDATE version = 1;
