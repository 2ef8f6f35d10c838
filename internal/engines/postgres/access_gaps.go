package postgres

import (
	"context"
	"database/sql"

	"github.com/watermill-inbox/inbox/internal/ops/schema"
	"github.com/watermill-inbox/inbox/internal/store"
)

// AccessGaps returns the privileges and policies that the role lacks. It reads the catalog, so that one call finds all
// gaps.
func (Engine) AccessGaps(ctx context.Context, tx *store.Tx) ([]schema.AccessGap, error) {
	scan := func(rows *sql.Rows, gap *schema.AccessGap) error {
		return rows.Scan(&gap.Problem, &gap.Fix, &gap.Silent, &gap.Table, &gap.Access)
	}

	return store.Rows(ctx, tx, scan, accessGaps, columnArrays(commands, 3, func(c tableCommands) []string {
		return []string{tx.Tables.Named(c.table).Name, c.required, c.optional}
	})...)
}

// tableCommands lists the commands that the inbox runs on a table. Handling events requires some of them; only the
// upkeep and operators need the optional commands. docs/security.md has the matching grants.
type tableCommands struct{ table, required, optional string }

var commands = []tableCommands{
	{"ledger", "SELECT INSERT UPDATE", "DELETE"},
	{"outputs", "SELECT INSERT UPDATE DELETE", ""},
	{"payloads", "SELECT INSERT UPDATE DELETE", ""},
	{"steps", "SELECT INSERT", "DELETE"},
	{"upkeep", "SELECT INSERT", "UPDATE DELETE"},
	{"migrations", "SELECT", ""},
}

// accessGaps finds the privileges and policies that the role lacks. It has three CTEs:
//   - used has a row for each table and command, and says whether the command is required and whether it is granted.
//     Its column code is the command's letter in pg_policy.
//   - secured has the rows of used that row-level security applies to. Every command that is required or granted then
//     needs a policy: without a policy, SELECT, UPDATE and DELETE succeed and find no rows.
//   - policies has the policies that apply to the role and these commands.
//
// The four branches of the UNION find a schema without USAGE, missing privileges, missing policies, and policies that
// forbid a command. Each row is a [schema.AccessGap], and the column access is a [schema.Access]. The query does not
// evaluate a policy's expression, and only recognises the constant false.
const accessGaps = `WITH used AS MATERIALIZED (
		SELECT c.oid, c.relname::text, format('{schema}.%I', c.relname) AS name, u.command, u.code, u.access,
			strpos(t.required, u.command) > 0 AS required,
			u.command || COALESCE(' (' || a.attname || ')', '') AS privilege,
			CASE WHEN a.attnum IS NULL THEN has_table_privilege(c.oid, u.command)
				ELSE has_column_privilege(c.oid, a.attnum, u.command) END AS granted
		FROM unnest($1::text[], $2::text[], $3::text[]) AS t (name, required, optional)
		JOIN pg_catalog.pg_class AS c ON c.relname = t.name::name AND c.relnamespace = to_regnamespace('{schema}')
		JOIN (VALUES ('SELECT', 'r', 1), ('INSERT', 'a', 0), ('UPDATE', 'w', 2), ('DELETE', 'd', 4))
			AS u (command, code, access) ON strpos(t.required || t.optional, u.command) > 0
		LEFT JOIN pg_catalog.pg_attribute AS a
			ON a.attrelid = c.oid AND a.attname = 'processed_at' AND u.command = 'UPDATE'
	), secured AS MATERIALIZED (
		SELECT * FROM used WHERE (required OR granted) AND row_security_active(oid)
	), policies AS MATERIALIZED (
		SELECT s.name, s.relname, s.access, s.command, s.granted, p.polname, p.polpermissive,
			pg_get_expr(CASE s.code WHEN 'a' THEN COALESCE(p.polwithcheck, p.polqual) ELSE p.polqual END, p.polrelid)
				AS expression
		FROM secured AS s JOIN pg_catalog.pg_policy AS p ON p.polrelid = s.oid AND p.polcmd::text IN ('*', s.code)
		WHERE EXISTS (SELECT FROM unnest(p.polroles) AS r (role) WHERE r.role = 0 OR pg_has_role(r.role, 'usage'))
	)
	SELECT 'permission denied for schema {schema}',
		format('GRANT USAGE ON SCHEMA {schema} TO %I', current_user), false, '', 0
	WHERE NOT has_schema_privilege(to_regnamespace('{schema}'), 'USAGE')
	UNION ALL
	SELECT format('permission denied for %s on %s', string_agg(command, ', '), name),
		format('GRANT %s ON %s TO %I', string_agg(privilege, ', '), name, current_user), false, '', 0
	FROM used WHERE required AND NOT granted GROUP BY name
	UNION ALL
	SELECT format('no row-level security policy allows %s on %s', string_agg(command, ', '), name),
		format('CREATE POLICY %I ON %s TO %I USING (true)', 'inbox_' || current_user, name, current_user),
		bool_or(granted), min(relname), bit_or(access)
	FROM secured
	WHERE (name, command) NOT IN (SELECT name, command FROM policies WHERE polpermissive AND expression <> 'false')
	GROUP BY name
	UNION ALL
	SELECT format('the row-level security policy %I forbids %s on %s', polname, string_agg(command, ', '), name),
		format('DROP POLICY %I ON %s', polname, name), bool_or(granted), min(relname), bit_or(access)
	FROM policies WHERE NOT polpermissive AND expression = 'false' GROUP BY name, polname`
