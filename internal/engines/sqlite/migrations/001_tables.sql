-- One row for each event that a consumer received. The key is computed by the library (see inbox.KeyOf) and is all that
-- deduplication looks at; the text columns are for people to read, printable and cut to 255 bytes. These times are UTC, all
-- others are milliseconds since 1970.
CREATE TABLE IF NOT EXISTS {ledger} (
    key          BLOB      NOT NULL PRIMARY KEY,
    received_at  TIMESTAMP NOT NULL DEFAULT (strftime('%Y-%m-%d %H:%M:%f', 'now')),
    processed_at TIMESTAMP,
    consumer     TEXT      NOT NULL,
    source       TEXT      NOT NULL,
    event_id     TEXT      NOT NULL,
    event_type   TEXT      NOT NULL
) WITHOUT ROWID;

CREATE INDEX IF NOT EXISTS {unprocessed} ON {:ledger} (received_at) WHERE processed_at IS NULL;

-- Old events are found by key, which begins with their time. Those without a time need this, which costs the others nothing.
CREATE INDEX IF NOT EXISTS {untimed} ON {:ledger} (processed_at, key) WHERE key >= x'80';

-- The messages that a handler returned, for publishing them again when the event is delivered again. All messages of
-- one event are in one value, which keeps every byte.
CREATE TABLE IF NOT EXISTS {outputs} (
    key      BLOB NOT NULL PRIMARY KEY,
    messages BLOB NOT NULL
);

-- What calls of other services returned while an event was handled, for the next attempt. A row is written in a transaction of
-- its own, so its event may not be on record yet.
CREATE TABLE IF NOT EXISTS {steps} (
    key     BLOB    NOT NULL,
    step    TEXT    NOT NULL,
    result  BLOB    NOT NULL,
    made_at INTEGER NOT NULL,
    PRIMARY KEY (key, step)
);

CREATE INDEX IF NOT EXISTS {made} ON {:steps} (made_at);

-- One row for each stored message that is not finished, and for each dead letter. Without an owner a row may be leased
-- from due_at on; with one, due_at is the end of its lease, of which lease is the owner's number. A row without due_at
-- is dead, or waits behind another row of its ordering key. queue is a hash of consumer and topic, and ordering_key one
-- of queue and ordering key. A requeued message goes before the others of its key. One that was sent with a delay is
-- not due before not_before, also when its turn comes earlier. Dead letters that were rejected are not out of attempts.
CREATE TABLE IF NOT EXISTS {payloads} (
    seq          INTEGER PRIMARY KEY,
    key          BLOB    NOT NULL UNIQUE,
    queue        BLOB    NOT NULL,
    ordering_key INTEGER,
    due_at       INTEGER,
    owner        BLOB,
    lease        INTEGER,
    attempts     INTEGER NOT NULL,
    dead_at      INTEGER,
    last_error   TEXT,
    requeued     INTEGER NOT NULL DEFAULT false,
    not_before   INTEGER,
    rejected     INTEGER NOT NULL DEFAULT false,
    message      BLOB    NOT NULL
);

CREATE INDEX IF NOT EXISTS {due} ON {:payloads} (queue, due_at, seq) WHERE due_at IS NOT NULL;

CREATE INDEX IF NOT EXISTS {ordering} ON {:payloads} (ordering_key, requeued DESC, seq) WHERE ordering_key IS NOT NULL AND dead_at IS NULL;

CREATE UNIQUE INDEX IF NOT EXISTS {turn} ON {:payloads} (ordering_key) WHERE ordering_key IS NOT NULL AND due_at IS NOT NULL;

CREATE INDEX IF NOT EXISTS {dead} ON {:payloads} (dead_at, seq) WHERE dead_at IS NOT NULL;

-- The duty 'lead' belongs to the process that looks after the tables, until ends_at. 'pause mailer' says that the consumer mailer is
-- paused. The others have when they were last done, and when they last failed, in whichever process.
CREATE TABLE IF NOT EXISTS {upkeep} (
    duty         TEXT NOT NULL PRIMARY KEY,
    owner        BLOB,
    ends_at      INTEGER,
    succeeded_at INTEGER,
    failed_at    INTEGER,
    last_error   TEXT
) WITHOUT ROWID;

CREATE TABLE IF NOT EXISTS {migrations} (
    version    INTEGER   PRIMARY KEY,
    applied_at TIMESTAMP NOT NULL DEFAULT (strftime('%Y-%m-%d %H:%M:%f', 'now'))
);

INSERT INTO {migrations} (version) VALUES (1) ON CONFLICT (version) DO NOTHING;
