-- The index finds the next message of an ordering key. MySQL has no ADD INDEX IF NOT EXISTS. The number 7 keeps the versions of all
-- engines equal.
SET @inbox_ddl = IF(EXISTS (SELECT 1 FROM information_schema.STATISTICS
        WHERE TABLE_SCHEMA = {database_name} AND TABLE_NAME = {payloads_name} AND INDEX_NAME = 'key_order'),
    'DO 0', 'ALTER TABLE {payloads} ADD INDEX key_order (ordering_key, dead_at, requeued, seq)');

PREPARE inbox_ddl FROM @inbox_ddl;

EXECUTE inbox_ddl;

DEALLOCATE PREPARE inbox_ddl;

INSERT INTO {migrations} (version) VALUES (7) ON DUPLICATE KEY UPDATE version = 7;
