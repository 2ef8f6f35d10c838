package postgres

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Attach turns a plain ledger into the default partition of a new, partitioned ledger. It takes milliseconds, whatever
// the size of the ledger. Prepared statements find the new table by themselves.
func (Engine) Attach(ctx context.Context, run store.Run) error {
	return run(ctx, longStatements, func(tx *store.Tx) error {
		const isPartitioned = `SELECT relkind = 'p' FROM pg_catalog.pg_class WHERE oid = '{ledger}'::regclass`

		// Check without a lock first, so that nobody waits if there is nothing to do.
		if partitioned, err := askPartitionSQL(ctx, tx, noPartition, isPartitioned); err != nil || partitioned {
			return err
		}

		if err := lockAgainstMaintenance(ctx, tx, `ONLY {ledger}`); err != nil {
			return err
		}

		if err := execPartitionSQL(ctx, tx, noPartition,
			`LOCK TABLE ONLY {ledger} IN ACCESS EXCLUSIVE MODE`); err != nil {
			return err
		}

		// Another process may have partitioned the ledger meanwhile.
		if partitioned, err := askPartitionSQL(ctx, tx, noPartition, isPartitioned); err != nil || partitioned {
			return err
		}

		if err := refuseDependents(ctx, tx); err != nil {
			return err
		}

		return replaceLedger(ctx, tx)
	})
}

// refuseDependents fails if a view, a trigger or a foreign key depends on the ledger. It would stay with the old table,
// which becomes the default partition.
func refuseDependents(ctx context.Context, tx *store.Tx) error {
	dependent, err := store.Get[sql.NullString](ctx, tx, `SELECT (
			SELECT 'the view ' || r.ev_class::regclass
			FROM pg_catalog.pg_depend AS d JOIN pg_catalog.pg_rewrite AS r ON r.oid = d.objid
			WHERE d.refobjid = '{ledger}'::regclass AND d.classid = 'pg_rewrite'::regclass
			UNION ALL SELECT 'the trigger ' || tgname FROM pg_catalog.pg_trigger
			WHERE tgrelid = '{ledger}'::regclass AND NOT tgisinternal
			UNION ALL SELECT 'the foreign key ' || conname || ' of ' || conrelid::regclass FROM pg_catalog.pg_constraint
			WHERE confrelid = '{ledger}'::regclass
			LIMIT 1)`)
	if err != nil {
		return err
	}

	if dependent.Valid {
		return fmt.Errorf("WithPartitioning: %s would miss new events: drop it first, see "+
			advice.ManualURL+"postgresql.md#partitions",
			dependent.String)
	}

	return nil
}

// replaceLedger renames the ledger and its indexes, creates a partitioned ledger with the same names and rights, and
// attaches the old table as its default partition.
func replaceLedger(ctx context.Context, tx *store.Tx) error {
	rights, err := copyRightsStatements(ctx, tx)
	if err != nil {
		return err
	}

	names := strings.NewReplacer(
		"{:default}", store.Quote(tx.Tables.Default().Name),
		"{:pkey}", store.Quote(tx.Tables.Ledger.Name+"_pkey"),
		"{:default_pkey}", store.Quote(tx.Tables.Default().Name+"_pk"),
		"{:default_un}", store.Quote(tx.Tables.Default().Name+"_un"),
		"{:default_ut}", store.Quote(tx.Tables.Default().Name+"_ut"),
	)

	statements := []string{
		`ALTER TABLE {ledger} RENAME TO {:default}`,
		`ALTER TABLE {default} RENAME CONSTRAINT {:pkey} TO {:default_pkey}`,
		`ALTER INDEX {unprocessed} RENAME TO {:default_un}`,
		`ALTER INDEX {untimed} RENAME TO {:default_ut}`,
		`CREATE TABLE {ledger} (LIKE {default} INCLUDING DEFAULTS, CONSTRAINT {:pkey} PRIMARY KEY (key))
			PARTITION BY RANGE (key)`,
		`CREATE INDEX {:unprocessed} ON {ledger} (received_at, key) WHERE processed_at IS NULL`,
		`CREATE INDEX {:untimed} ON {ledger} (processed_at, key) WHERE {is_untimed}`,
		`ALTER TABLE {ledger} ATTACH PARTITION {default} DEFAULT`,
		protectLike("{ledger}", "{default}"),
	}

	for _, statement := range slices.Concat(statements, rights) {
		if err := execPartitionSQL(ctx, tx, noPartition, names.Replace(statement)); err != nil {
			return err
		}
	}

	return nil
}

// copyRightsStatements returns statements that give a new ledger the owner, privileges, publications and policies of
// the current ledger.
func copyRightsStatements(ctx context.Context, tx *store.Tx) (rights []string, err error) {
	return store.Rows(ctx, tx, store.ScanValue[string],
		`SELECT format('ALTER TABLE {ledger} OWNER TO %I', pg_get_userbyid(relowner)) FROM pg_catalog.pg_class
		WHERE oid = '{ledger}'::regclass
		UNION ALL SELECT format('GRANT %s%s ON {ledger} TO %s%s', a.privilege_type, a.columns,
			CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE quote_ident(pg_get_userbyid(a.grantee)) END,
			CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' ELSE '' END)
		FROM pg_catalog.pg_class AS c, LATERAL (
			SELECT '' AS columns, t.* FROM aclexplode(c.relacl) AS t
			UNION ALL SELECT format(' (%I)', n.attname), t.*
			FROM pg_catalog.pg_attribute AS n, LATERAL aclexplode(n.attacl) AS t WHERE n.attrelid = c.oid
		) AS a WHERE c.oid = '{ledger}'::regclass AND a.grantee <> c.relowner
		UNION ALL SELECT format('ALTER PUBLICATION %I ADD TABLE {ledger}', p.pubname)
		FROM pg_catalog.pg_publication_rel AS r JOIN pg_catalog.pg_publication AS p ON p.oid = r.prpubid
		WHERE r.prrelid = '{ledger}'::regclass
		UNION ALL SELECT format('CREATE POLICY %I ON {ledger} AS %s FOR %s TO %s', policyname, permissive, cmd,
				(SELECT string_agg(CASE role WHEN 'public' THEN 'PUBLIC' ELSE quote_ident(role) END, ', ')
					FROM unnest(roles) AS role))
			|| COALESCE(' USING (' || qual || ')', '') || COALESCE(' WITH CHECK (' || with_check || ')', '')
		FROM pg_catalog.pg_policies WHERE (schemaname, tablename) = (
			SELECT n.nspname, c.relname
			FROM pg_catalog.pg_class AS c JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
			WHERE c.oid = '{ledger}'::regclass)`)
}
