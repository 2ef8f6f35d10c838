-- Some hosts grant new tables to the roles of their HTTP API. Revoke these grants, unless a row-level security policy shows that
-- the access is intended. Versions 2 to 6 belong to the legacy format.
DO $$
DECLARE
    exposed record;
BEGIN
    FOR exposed IN
        SELECT DISTINCT c.oid::regclass AS relation, COALESCE(r.rolname, 'public') AS grantee
        FROM pg_catalog.pg_class AS c CROSS JOIN LATERAL aclexplode(c.relacl) AS a LEFT JOIN pg_catalog.pg_roles AS r ON r.oid = a.grantee
        WHERE c.oid = ANY(ARRAY['{ledger}', '{outputs}', '{payloads}', '{steps}', '{upkeep}', '{migrations}',
                pg_get_serial_sequence('{payloads}', 'seq')]::regclass[]::oid[]
            || ARRAY(SELECT inhrelid FROM pg_catalog.pg_inherits WHERE inhparent = '{ledger}'::regclass))
        AND (a.grantee = 0 OR r.rolname IN ('anon', 'authenticated')) AND a.grantee <> c.relowner
        AND NOT (c.relrowsecurity AND EXISTS (SELECT FROM pg_catalog.pg_policy AS p, unnest(p.polroles) AS allowed (role)
            WHERE p.polrelid = c.oid AND (0 IN (allowed.role, a.grantee) OR pg_has_role(allowed.role, a.grantee, 'usage'))))
    LOOP
        EXECUTE format('REVOKE ALL ON %s FROM %I CASCADE', exposed.relation, exposed.grantee);
    END LOOP;
END $$;

INSERT INTO {migrations} (version) VALUES (7) ON CONFLICT (version) DO NOTHING;
