-- A checksum of the payload of each event. The other engines have a column for it, but SQLite cannot add a column in a statement
-- that may be repeated.
CREATE TABLE IF NOT EXISTS {fingerprints} (
    key         BLOB    NOT NULL PRIMARY KEY,
    fingerprint INTEGER NOT NULL
) WITHOUT ROWID;

CREATE TRIGGER IF NOT EXISTS {forgotten} AFTER DELETE ON {:ledger} BEGIN DELETE FROM {:fingerprints} WHERE key = old.key; END;

-- A dead letter that blocks its ordering key has a not_before at the end of the year 9999.
CREATE INDEX IF NOT EXISTS {blocking} ON {:payloads} (ordering_key) WHERE not_before = 253402300799000;

INSERT INTO {migrations} (version) VALUES (8) ON CONFLICT (version) DO NOTHING;
