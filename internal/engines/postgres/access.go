package postgres

import (
	"context"
	"database/sql"
	"fmt"
	"strings"

	"github.com/watermill-inbox/inbox/internal/ops/schema"
	"github.com/watermill-inbox/inbox/internal/store"
)

// This file protects the inbox's tables from other roles. Some hosts serve every table over HTTP, through default
// privileges for PUBLIC or for the roles anon and authenticated. The statements here find and revoke such grants, and
// manage row-level security. access_gaps.go checks the opposite: that the inbox's own role has enough access.

var _ schema.AccessControl = Engine{}

// EnableRowSecurity returns a statement that enables row-level security. It locks only the tables that need the change.
func (Engine) EnableRowSecurity(t store.Tables) string {
	return executeEach(`SELECT format('ALTER TABLE %s ENABLE ROW LEVEL SECURITY', c.oid::regclass) FROM ` +
		inboxTables(t) + `
		WHERE NOT c.relrowsecurity ORDER BY c.relname`)
}

// CountRowSecurity counts the inbox's tables with and without row-level security.
func (Engine) CountRowSecurity(ctx context.Context, tx *store.Tx) (on, off int, err error) {
	err = tx.Each(ctx, func(rows *sql.Rows) error { return rows.Scan(&on, &off) },
		`SELECT count(*) FILTER (WHERE c.relrowsecurity), count(*) FILTER (WHERE NOT c.relrowsecurity) FROM `+
			inboxTables(tx.Tables))

	return on, off, err
}

// AccessRisks reports row-level security, and public grants on tables without it.
func (Engine) AccessRisks(ctx context.Context, tx *store.Tx) (risks []store.SchemaRisk, err error) {
	tables := inboxTables(tx.Tables)
	revoke := `SELECT ` + revokeGrant + ` FROM ` + tables + `, ` + publicGrants

	// A check has found a risk if its query returns any statements that fix the risk.
	checks := []struct{ name, problem, advice, fixesQuery string }{
		{
			name: "row-level-security",
			problem: "the inbox's tables have row-level security: pg_dump fails or omits their rows " +
				"unless its role owns them or has BYPASSRLS",
			advice: "give the backup role BYPASSRLS, or check who has grants on the tables and run as their owner: ",
			fixesQuery: revoke + ` WHERE c.relrowsecurity
				UNION ALL SELECT format('ALTER TABLE {schema}.%I DISABLE ROW LEVEL SECURITY', c.relname)
				FROM ` + tables + ` WHERE c.relrowsecurity`,
		},
		{
			name:       "public-access",
			problem:    "PUBLIC, anon or authenticated has privileges on the inbox's tables",
			advice:     "run as their owner: ",
			fixesQuery: revoke + ` WHERE NOT c.relrowsecurity`,
		},
	}

	for _, check := range checks {
		fixes, err := store.Rows(ctx, tx, store.ScanValue[string], check.fixesQuery)
		if err != nil {
			return nil, err
		}

		if len(fixes) > 0 {
			risks = append(risks,
				store.SchemaRisk{
					Name:    check.name,
					Problem: check.problem,
					Fix:     check.advice + strings.Join(fixes, "; "),
				})
		}
	}

	return risks, nil
}

// protectLike returns a statement that revokes a new table's public default privileges, and gives the table row-level
// security if the model has it. A role that uses a partition through the ledger needs no policy on the partition.
func protectLike(table, model string) string {
	return executeEach(`SELECT ` + revokeGrant + ` FROM pg_catalog.pg_class AS c, ` + publicGrants +
		` WHERE c.oid = '` + table + `'::regclass
		UNION ALL SELECT 'ALTER TABLE ` + table + ` ENABLE ROW LEVEL SECURITY' FROM pg_catalog.pg_class
		WHERE oid = '` + model + `'::regclass AND relrowsecurity`)
}

// publicGrants selects the grants on a table c to PUBLIC and to the roles of hosted HTTP APIs. Its alias is "a".
// revokeGrant builds the statement that revokes such a grant.
const (
	publicGrants = `LATERAL (SELECT DISTINCT COALESCE(r.rolname, 'public') AS grantee
		FROM aclexplode(c.relacl) AS a LEFT JOIN pg_catalog.pg_roles AS r ON r.oid = a.grantee
		WHERE (a.grantee = 0 OR r.rolname IN ('anon', 'authenticated')) AND a.grantee <> c.relowner) AS a`
	revokeGrant = `format('REVOKE ALL ON %s.%I FROM %I', c.relnamespace::regnamespace, c.relname, a.grantee)`
)

// inboxTables selects the catalog rows c of the inbox's existing tables and partitions. It compares names, because a
// cast to regclass needs a privilege on the schema.
func inboxTables(t store.Tables) string {
	return fmt.Sprintf(`(SELECT * FROM pg_catalog.pg_class WHERE oid = ANY(ARRAY(
		SELECT unnest(ARRAY(SELECT inhrelid FROM pg_catalog.pg_inherits WHERE inhparent = t.oid) || t.oid) FROM pg_catalog.pg_class AS t
		WHERE t.relnamespace = to_regnamespace('%s') AND t.relname IN ('%s')))) AS c`,
		store.Quote(t.Ledger.Schema), strings.Join(t.All(), "', '"))
}

// executeEach returns a statement that runs the statements which a query returns.
func executeEach(query string) string {
	return `DO $$ DECLARE command text; BEGIN FOREACH command IN ARRAY ARRAY(` + query +
		`) LOOP EXECUTE command; END LOOP; END $$`
}
