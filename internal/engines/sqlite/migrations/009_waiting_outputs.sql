-- A row of outputs with waits_since has messages that are not known to be published; last_error says why. stamp tells the outputs
-- of one commit from those of another. Earlier versions leave all three empty, and can run beside this version, so the version is
-- recorded as a negative number, which they ignore.
--
-- The other engines have these columns in the table of outputs, but SQLite cannot add a column in a statement that may be repeated.
CREATE TABLE IF NOT EXISTS {waiting} (
    key         BLOB    NOT NULL PRIMARY KEY,
    stamp       INTEGER NOT NULL,
    waits_since INTEGER,
    last_error  TEXT
) WITHOUT ROWID;

CREATE INDEX IF NOT EXISTS {since} ON {:waiting} (waits_since) WHERE waits_since IS NOT NULL;

CREATE TRIGGER IF NOT EXISTS {published} AFTER DELETE ON {:outputs} BEGIN DELETE FROM {:waiting} WHERE key = old.key; END;

-- Dropping the table of outputs does not run the trigger, and the remaining rows would wait for ever.
DELETE FROM {waiting} WHERE key NOT IN (SELECT key FROM {outputs});

INSERT INTO {migrations} (version) VALUES (-9) ON CONFLICT (version) DO NOTHING;
