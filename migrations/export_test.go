package migrations

// Step returns a migration's statements, and the locks that the migrator takes before them.
func Step(version int) (locks, statements string, err error) {
	m, err := newMigrator(nil, Config{})
	if err != nil {
		return "", "", err
	}
	up := m.scripts[version-1].up
	return m.config.substitute(new(patience).lock(up)), m.config.substitute(up), nil
}

var ErrServerVersion = errServerVersion
