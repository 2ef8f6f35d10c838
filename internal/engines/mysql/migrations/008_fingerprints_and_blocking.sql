-- fingerprint is a checksum of the payload. NULL and 0 mean that it is unknown. received_at does not change, but
-- MySQL 8.0.19 refuses to alter the table unless its default is stated again.
SET @inbox_ddl = IF(EXISTS (SELECT 1 FROM information_schema.COLUMNS
        WHERE TABLE_SCHEMA = {database_name} AND TABLE_NAME = {ledger_name} AND COLUMN_NAME = 'fingerprint'),
    'DO 0', 'ALTER TABLE {ledger} ADD COLUMN fingerprint INT, MODIFY received_at DATETIME(6) NOT NULL DEFAULT (UTC_TIMESTAMP(6))');

PREPARE inbox_ddl FROM @inbox_ddl;

EXECUTE inbox_ddl;

DEALLOCATE PREPARE inbox_ddl;

-- A dead letter that blocks its ordering key has a not_before at the end of the year 9999.
SET @inbox_ddl = IF(EXISTS (SELECT 1 FROM information_schema.STATISTICS
        WHERE TABLE_SCHEMA = {database_name} AND TABLE_NAME = {payloads_name} AND INDEX_NAME = 'blocking'),
    'DO 0', 'ALTER TABLE {payloads} ADD INDEX blocking (not_before, ordering_key)');

PREPARE inbox_ddl FROM @inbox_ddl;

EXECUTE inbox_ddl;

DEALLOCATE PREPARE inbox_ddl;

INSERT INTO {migrations} (version) VALUES (8) ON DUPLICATE KEY UPDATE version = 8;
