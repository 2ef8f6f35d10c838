-- A row of outputs with waits_since has messages that are not known to be published; last_error says why. stamp tells the outputs
-- of one commit from those of another. Earlier versions leave all three empty, and can run beside this version, so the version is
-- recorded as a negative number, which they ignore.
SET @inbox_ddl = IF(EXISTS (SELECT 1 FROM information_schema.COLUMNS
        WHERE TABLE_SCHEMA = {database_name} AND TABLE_NAME = {outputs_name} AND COLUMN_NAME = 'waits_since'),
    'DO 0', 'ALTER TABLE {outputs} ADD COLUMN stamp BIGINT, ADD COLUMN waits_since DATETIME(6),
        ADD COLUMN last_error VARCHAR(2000) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin');

PREPARE inbox_ddl FROM @inbox_ddl;

EXECUTE inbox_ddl;

DEALLOCATE PREPARE inbox_ddl;

-- MySQL would rebuild the table if one statement added both the columns and the index.
SET @inbox_ddl = IF(EXISTS (SELECT 1 FROM information_schema.STATISTICS
        WHERE TABLE_SCHEMA = {database_name} AND TABLE_NAME = {outputs_name} AND INDEX_NAME = 'waiting'),
    'DO 0', 'ALTER TABLE {outputs} ADD INDEX waiting (waits_since)');

PREPARE inbox_ddl FROM @inbox_ddl;

EXECUTE inbox_ddl;

DEALLOCATE PREPARE inbox_ddl;

INSERT INTO {migrations} (version) VALUES (-9) ON DUPLICATE KEY UPDATE version = -9;
