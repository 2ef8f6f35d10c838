-- fingerprint is a checksum of the event's payload; NULL and 0 mean that it is unknown. A dead letter that blocks its ordering key
-- has a not_before at the end of the year 9999.
--
-- Consumers queue behind a statement that waits for a table lock, and a dump holds its locks for hours. So each wait is limited,
-- and consumers catch up between the tries. The limit grows in order to outlast slow handlers.
DO $$
DECLARE
    configured text := current_setting('lock_timeout');
    seconds integer := 1;
BEGIN
    WHILE to_regclass('{blocking}') IS NULL
        OR NOT EXISTS (SELECT FROM pg_catalog.pg_attribute WHERE attrelid = '{ledger}'::regclass AND attname = 'fingerprint')
    LOOP
        BEGIN
            PERFORM set_config('lock_timeout', seconds || 's', true);
            ALTER TABLE {ledger} ADD COLUMN IF NOT EXISTS fingerprint integer;
            CREATE INDEX IF NOT EXISTS {:blocking} ON {payloads} (ordering_key) WHERE not_before = '9999-12-31 23:59:59+00';
            PERFORM set_config('lock_timeout', configured, true);
            EXIT;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            PERFORM pg_sleep(3 * seconds);
            seconds := LEAST(2 * seconds, 30);
        END;
    END LOOP;
END $$;

INSERT INTO {migrations} (version) VALUES (8) ON CONFLICT (version) DO NOTHING;
