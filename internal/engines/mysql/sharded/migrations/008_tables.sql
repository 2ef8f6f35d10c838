-- All rows of an event have its shard key. Resharding needs a character set and a collation on every text column.
CREATE TABLE IF NOT EXISTS {ledger} (
    shard_key {shard_key_type} NOT NULL,
    "key" BINARY(16) NOT NULL PRIMARY KEY,
    received_at DATETIME(6) NOT NULL DEFAULT (UTC_TIMESTAMP(6)),
    processed_at DATETIME(6),
    consumer VARCHAR(255) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL,
    source VARCHAR(255) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL,
    event_id VARCHAR(255) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL,
    event_type VARCHAR(255) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL,
    batch BIGINT,
    fingerprint INT,
    KEY processed (processed_at, received_at)
) ENGINE = InnoDB DEFAULT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin;

CREATE TABLE IF NOT EXISTS {outputs} (
    shard_key {shard_key_type} NOT NULL,
    "key" BINARY(16) NOT NULL PRIMARY KEY,
    messages LONGBLOB NOT NULL
) ENGINE = InnoDB DEFAULT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin;

CREATE TABLE IF NOT EXISTS {steps} (
    shard_key {shard_key_type} NOT NULL,
    "key" BINARY(16) NOT NULL,
    step VARBINARY(255) NOT NULL,
    result LONGBLOB NOT NULL,
    made_at DATETIME(6) NOT NULL DEFAULT (UTC_TIMESTAMP(6)),
    PRIMARY KEY ("key", step),
    KEY made (made_at)
) ENGINE = InnoDB DEFAULT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin;

-- Each shard counts seq separately, so the numbers can repeat after shards are merged.
CREATE TABLE IF NOT EXISTS {payloads} (
    shard_key {shard_key_type} NOT NULL,
    seq BIGINT NOT NULL AUTO_INCREMENT,
    "key" BINARY(16) NOT NULL,
    queue BINARY(16) NOT NULL,
    ordering_key BIGINT,
    due_at DATETIME(6),
    owner BINARY(16),
    lease BIGINT,
    attempts INT NOT NULL,
    dead_at DATETIME(6),
    last_error VARCHAR(2000) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin,
    requeued BOOLEAN NOT NULL DEFAULT false,
    not_before DATETIME(6),
    rejected BOOLEAN NOT NULL DEFAULT false,
    message LONGBLOB NOT NULL,
    PRIMARY KEY (seq, "key"),
    UNIQUE KEY message_key ("key"),
    KEY due (queue, due_at),
    KEY turn (ordering_key, dead_at, due_at, requeued),
    KEY dead (dead_at),
    KEY key_order (ordering_key, dead_at, requeued, seq),
    KEY blocking (not_before, ordering_key)
) ENGINE = InnoDB DEFAULT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin;

CREATE TABLE IF NOT EXISTS {upkeep} (
    shard_key {shard_key_type} NOT NULL DEFAULT {home_key},
    duty VARCHAR(300) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL PRIMARY KEY,
    owner BINARY(16),
    ends_at DATETIME(6),
    succeeded_at DATETIME(6),
    failed_at DATETIME(6),
    last_error VARCHAR(2000) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin
) ENGINE = InnoDB DEFAULT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin;

CREATE TABLE IF NOT EXISTS {migrations} (
    shard_key {shard_key_type} NOT NULL DEFAULT {home_key},
    version INT NOT NULL PRIMARY KEY,
    applied_at DATETIME(6) NOT NULL DEFAULT (UTC_TIMESTAMP(6))
) ENGINE = InnoDB DEFAULT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin;

INSERT INTO {migrations} (shard_key, version) VALUES ({home_key}, 8) ON DUPLICATE KEY UPDATE version = 8;
