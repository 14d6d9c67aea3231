package migrations

// Step returns a migration's statements, and the locks that the migrator takes before them.
func Step(version int) (locks, statements string, err error) {
	m, err := newMigrator(nil, Config{})
	if err != nil {
		return "", "", err
	}
	up := m.scripts[version-1].up
	return m.config.substitute((&patience{longest: lockTimeout}).lock(up)), m.config.substitute(up), nil
}

// ExtendPrivileges returns the SQL that would follow one more migration with these statements.
func ExtendPrivileges(statements string) (string, error) {
	m, err := newMigrator(nil, Config{})
	if err != nil {
		return "", err
	}
	m.scripts = append(m.scripts, script{up: statements})
	return m.config.substitute(m.extendPrivileges(len(m.scripts)-1, len(m.scripts))), nil
}

var ErrServerVersion = errServerVersion
