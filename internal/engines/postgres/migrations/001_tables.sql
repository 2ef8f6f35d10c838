-- One row for each event that a consumer received. The key is computed by the library (see inbox.KeyOf) and is all that
-- deduplication looks at; the text columns are for people to read, printable and cut to 255 bytes.
CREATE TABLE IF NOT EXISTS {ledger} (
    key          uuid        PRIMARY KEY,
    received_at  timestamptz NOT NULL DEFAULT now(),
    processed_at timestamptz,
    consumer     text        NOT NULL,
    source       text        NOT NULL,
    event_id     text        NOT NULL,
    event_type   text        NOT NULL
){partition_by};

CREATE INDEX IF NOT EXISTS {:unprocessed} ON {ledger} (received_at, key) WHERE processed_at IS NULL;

-- Old events are found by key, which begins with their time. Those without a time need this, which costs the others nothing.
CREATE INDEX IF NOT EXISTS {:untimed} ON {ledger} (processed_at, key) WHERE (key >= '80000000-0000-0000-0000-000000000000') IS TRUE;

-- The messages that a handler returned, for publishing them again when the event is delivered again. All messages of
-- one event are in one value, which keeps every byte.
CREATE TABLE IF NOT EXISTS {outputs} (
    key      uuid  PRIMARY KEY,
    messages bytea NOT NULL
);

-- What calls of other services returned while an event was handled, for the next attempt. A row is written in a transaction of
-- its own, so its event may not be on record yet.
CREATE TABLE IF NOT EXISTS {steps} (
    key     uuid        NOT NULL,
    step    text        NOT NULL,
    result  bytea       NOT NULL,
    made_at timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (key, step)
);

CREATE INDEX IF NOT EXISTS {:made} ON {steps} (made_at);

-- One row for each stored message that is not finished, and for each dead letter. Without an owner a row may be leased
-- from due_at on; with one, due_at is the end of its lease, of which lease is the owner's number. A row without due_at
-- is dead, or waits behind another row of its ordering key. queue is a hash of consumer and topic, and ordering_key one
-- of queue and ordering key. A requeued message has the seq it had, and goes before the others of its key whatever
-- theirs is. A message that was sent with a delay is not due before not_before, also when its turn comes earlier. Dead
-- letters that were rejected are not out of attempts.
CREATE TABLE IF NOT EXISTS {payloads} (
    key          uuid    PRIMARY KEY,
    seq          bigint  NOT NULL GENERATED ALWAYS AS IDENTITY,
    queue        uuid    NOT NULL,
    ordering_key bigint,
    due_at       timestamptz,
    owner        uuid,
    lease        bigint,
    attempts     integer NOT NULL,
    dead_at      timestamptz,
    last_error   text,
    requeued     boolean NOT NULL DEFAULT false,
    not_before   timestamptz,
    rejected     boolean NOT NULL DEFAULT false,
    message      bytea   NOT NULL
);

CREATE INDEX IF NOT EXISTS {:due} ON {payloads} (queue, due_at, seq) WHERE due_at IS NOT NULL;

CREATE INDEX IF NOT EXISTS {:ordering} ON {payloads} (ordering_key, seq) WHERE ordering_key IS NOT NULL AND dead_at IS NULL;

-- The lock of an ordering key keeps it from having two active messages. Beside an old snapshot, every version of a
-- finished message stays in the indexes; a lookup that goes on by seq is read from where the library knows the key to be.
CREATE INDEX IF NOT EXISTS {:turn} ON {payloads} (ordering_key, seq) WHERE ordering_key IS NOT NULL AND due_at IS NOT NULL;

CREATE INDEX IF NOT EXISTS {:requeued} ON {payloads} (ordering_key, due_at, seq) WHERE ordering_key IS NOT NULL AND dead_at IS NULL AND requeued;

CREATE INDEX IF NOT EXISTS {:dead} ON {payloads} (dead_at, seq) WHERE dead_at IS NOT NULL;

-- For counting: the messages of a queue that are neither due nor leased, which wait, or dead.
CREATE INDEX IF NOT EXISTS {:idle} ON {payloads} (queue, (CASE WHEN dead_at IS NULL THEN 0 ELSE 1 END)) WHERE due_at IS NULL;

-- The duty 'lead' belongs to the process that looks after the tables, until ends_at. 'pause mailer' says that the consumer mailer is
-- paused. The others have when they were last done, and when they last failed, in whichever process.
CREATE TABLE IF NOT EXISTS {upkeep} (
    duty         text PRIMARY KEY,
    owner        uuid,
    ends_at      timestamptz,
    succeeded_at timestamptz,
    failed_at    timestamptz,
    last_error   text
);

CREATE TABLE IF NOT EXISTS {migrations} (
    version    integer     PRIMARY KEY,
    applied_at timestamptz NOT NULL DEFAULT now()
);

-- Some hosts serve tables to everybody, by default privileges and HTTP. Without a policy, row-level security lets only the owner
-- in. Other roles need one for each table; inbox.Ready says which.
ALTER TABLE {ledger} ENABLE ROW LEVEL SECURITY;

ALTER TABLE {outputs} ENABLE ROW LEVEL SECURITY;

ALTER TABLE {payloads} ENABLE ROW LEVEL SECURITY;

ALTER TABLE {steps} ENABLE ROW LEVEL SECURITY;

ALTER TABLE {upkeep} ENABLE ROW LEVEL SECURITY;

ALTER TABLE {migrations} ENABLE ROW LEVEL SECURITY;

INSERT INTO {migrations} (version) VALUES (1) ON CONFLICT (version) DO NOTHING;
