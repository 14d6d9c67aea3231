package migrations

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/database/privilege"
)

// maxRoleBytes is where PostgreSQL cuts names.
const maxRoleBytes = 63

// Roles lists the database roles for each purpose. If a role has several purposes, name it under all of them in one call. A role
// loses the privileges of every purpose that does not list it.
type Roles map[Purpose][]string

// Validate returns an error that names every unknown purpose and invalid role name. At least one role is required.
func (r Roles) Validate() error {
	var errs []error
	for _, purpose := range slices.Sorted(maps.Keys(r)) {
		if !slices.Contains(allPurposes(), purpose) {
			errs = append(errs, fmt.Errorf("Roles: %q is none of %v", purpose, allPurposes()))
		}
		for _, role := range r[purpose] {
			// pg_, none and public are PostgreSQL's own.
			if role == "" || len(role) > maxRoleBytes || strings.ContainsRune(role, 0) || role == "public" || role == "none" || strings.HasPrefix(role, "pg_") {
				errs = append(errs, fmt.Errorf("Roles[%q]: %q can not be the name of a role", purpose, role))
			}
		}
	}
	if len(r.names()) == 0 {
		errs = append(errs, errors.New("Roles: none is given"))
	}
	return errors.Join(errs...)
}

// names are all roles, each once.
func (r Roles) names() []string {
	var names []string
	for _, purpose := range allPurposes() {
		names = append(names, r[purpose]...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

var (
	//go:embed sql/grants_roles.sql
	grantsRolesSQL string
	//go:embed sql/grants_absent.sql
	grantsAbsentSQL string
	//go:embed sql/grants_adopt.sql
	grantsAdoptSQL string
	//go:embed sql/grants_schema.sql
	grantsSchemaSQL string
)

// Grants returns statements that give each role the privileges of its purposes, whatever the default privileges were. They revoke its other
// privileges on these tables and functions. PUBLIC loses its privileges on the tables, and on the functions that only some purposes may call.
// The roles lose the privilege to create objects in the schema, unless the schema is public or has other tables than Millrace's.
// Run them in one transaction, as the owner of the tables. You can run them again.
func Grants(config Config, roles Roles) (string, error) {
	if err := errors.Join(config.Validate(), roles.Validate()); err != nil {
		return "", fmt.Errorf("migrations: grants: %w", err)
	}
	config.setDefaults()
	return grants(config, roles, nil), nil
}

// grants leaves out the absent objects.
func grants(config Config, roles Roles, absent []string) string {
	var b strings.Builder
	revoke := func(from string, functions []string) {
		for _, kind := range []struct {
			kind    string
			objects []string
		}{{privilege.Table, privilege.Tables}, {privilege.Sequence, privilege.Sequences}, {privilege.Function, functions}} {
			if present := slices.DeleteFunc(slices.Clone(kind.objects), func(o string) bool { return slices.Contains(absent, o) }); len(present) > 0 {
				fmt.Fprintf(&b, "revoke all on %s %s from %s;\n", kind.kind, config.qualified(present...), from)
			}
		}
	}
	revoke("public", privilege.PrivateFunctions)
	b.WriteString(strings.ReplaceAll(grantsAdoptSQL, "{{schema}}", config.quotedSchema()))
	b.WriteString(revokeOnSchema(config, roles))
	for _, role := range roles.names() {
		quoted := postgres.Quote(role)
		b.WriteByte('\n')
		revoke(quoted, privilege.Functions)
		fmt.Fprintf(&b, "grant usage on schema %s to %s;\n", config.quotedSchema(), quoted)
	}
	for _, purpose := range allPurposes() {
		for _, role := range roles[purpose] {
			fmt.Fprintf(&b, "\n-- %s\n", purpose)
			for _, r := range privilege.Of(purpose) {
				if slices.Contains(absent, r.Object) {
					continue
				}
				columns := ""
				if len(r.Columns) > 0 {
					columns = " (" + strings.Join(r.Columns, ", ") + ")"
				}
				fmt.Fprintf(&b, "grant %s%s on %s %s to %s;\n", strings.ToLower(r.Privilege), columns, r.Kind, config.qualified(r.Object), postgres.Quote(role))
			}
		}
	}
	return b.String()
}

// revokeOnSchema returns the SQL that takes the roles' privileges on the schema, unless Millrace shares the schema with the user.
func revokeOnSchema(config Config, roles Roles) string {
	if config.Schema == "public" {
		return ""
	}
	var quoted []string
	for _, role := range roles.names() {
		quoted = append(quoted, postgres.Quote(role))
	}
	list := strings.Join(quoted, ", ")
	quote := "$$"
	for strings.Contains(list, quote) { // a role's name must not end the block
		quote = "$_" + quote[1:]
	}
	return strings.NewReplacer("{{schema}}", config.quotedSchema(), "{{tables}}", strings.Join(privilege.Tables, ","), "{{roles}}", list,
		"{{quote}}", quote).Replace(grantsSchemaSQL)
}

// qualified lists objects with their schema. The names are constants of this package and need no quoting.
func (c Config) qualified(objects ...string) string {
	return c.quotedSchema() + "." + strings.Join(objects, ", "+c.quotedSchema()+".")
}

// ApplyGrants runs the statements of Grants in tx. Roll tx back after an error. It fails, and names the roles, if one does
// not exist, is a superuser or has the privileges of the tables' owner.
//
// If Peer is the only purpose, the tables may lack migrations, because another service owns them. ApplyGrants then
// leaves out the missing objects.
func ApplyGrants(ctx context.Context, tx *sql.Tx, config Config, roles Roles) error {
	statements, err := Grants(config, roles)
	if err != nil {
		return err
	}
	config.setDefaults()
	if err := checkRoles(ctx, tx, config, roles); err != nil {
		return fmt.Errorf("migrations: grants: %w", err)
	}
	if len(roles) == 1 && roles[Peer] != nil {
		absent, err := postgres.Collect(ctx, tx, func(name *string) []any { return []any{name} },
			grantsAbsentSQL, config.Schema, pq.Array(slices.Concat(privilege.Tables, privilege.Sequences, privilege.Functions)))
		if err != nil {
			return fmt.Errorf("migrations: grants: %w", err)
		}
		if slices.Contains(absent, "inbox_topic") {
			return fmt.Errorf("migrations: grants: schema %s lacks the tables that a peer reads: apply the migrations first", config.Schema)
		}
		if slices.Contains(absent, "process_presence") { // the last table of postgres.OldestFormat
			return fmt.Errorf("migrations: grants: schema %s: %w", config.Schema, postgres.ErrOldPeer)
		}
		statements = grants(config, roles, absent)
	}
	if _, err := tx.ExecContext(ctx, statements); err != nil {
		return fmt.Errorf("migrations: grants: %w", err)
	}
	return nil
}

func checkRoles(ctx context.Context, tx *sql.Tx, config Config, roles Roles) error {
	var errs []error
	err := postgres.Each(ctx, tx, grantsRolesSQL, []any{pq.Array(roles.names()), config.Schema}, func(scan postgres.Scan) error {
		var name string
		var exists, unbound bool
		if err := scan(&name, &exists, &unbound); err != nil {
			return err
		}
		switch {
		case !exists:
			errs = append(errs, fmt.Errorf("%w: %s: create role %[2]s login;", privilege.ErrNoRole, postgres.Quote(name)))
		case unbound:
			errs = append(errs, fmt.Errorf("%w: %s is a superuser or has the privileges of the owner of the tables: use a role of its own", privilege.ErrUnboundRole, postgres.Quote(name)))
		}
		return nil
	})
	return errors.Join(append(errs, err)...)
}
