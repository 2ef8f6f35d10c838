-- A row of outputs with waits_since has messages that are not known to be published; last_error says why. stamp tells the outputs
-- of one commit from those of another. Earlier versions leave all three empty, and can run beside this version, so the version is
-- recorded as a negative number, which they ignore.
--
-- As in migration 8, each wait for the table lock is limited.
DO $$
DECLARE
    configured text := current_setting('lock_timeout');
    seconds integer := 1;
BEGIN
    WHILE to_regclass('{waiting}') IS NULL
        OR NOT EXISTS (SELECT FROM pg_catalog.pg_attribute WHERE attrelid = '{outputs}'::regclass AND attname = 'waits_since')
    LOOP
        BEGIN
            PERFORM set_config('lock_timeout', seconds || 's', true);
            ALTER TABLE {outputs} ADD COLUMN IF NOT EXISTS stamp bigint, ADD COLUMN IF NOT EXISTS waits_since timestamptz,
                ADD COLUMN IF NOT EXISTS last_error text;
            CREATE INDEX IF NOT EXISTS {:waiting} ON {outputs} (waits_since, key) WHERE waits_since IS NOT NULL;
            PERFORM set_config('lock_timeout', configured, true);
            EXIT;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            PERFORM pg_sleep(3 * seconds);
            seconds := LEAST(2 * seconds, 30);
        END;
    END LOOP;
END $$;

INSERT INTO {migrations} (version) VALUES (-9) ON CONFLICT (version) DO NOTHING;
