package setup

import (
	"fmt"
	"slices"
	"strings"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/database/privilege"
)

// PresenceTable lets processes notice a kill sooner. Its migration cannot give its privileges to every role that works, and events flow
// without them. So their lack is only a warning.
const PresenceTable = "process_presence"

// OnlyPresence reports whether the role lacks privileges on an existing PresenceTable, and no others.
func (g Gaps) OnlyPresence() bool {
	onOtherObject := func(r privilege.Privilege) bool { return r.Object != PresenceTable }
	return len(g.Privileges) > 0 && !g.Outdated && !slices.ContainsFunc(g.Privileges, onOtherObject)
}

// PresenceWarning explains gaps for which OnlyPresence holds. Its remedy is a statement, because "millrace migrate grants" refuses
// a role that owns the outbox.
func (g Gaps) PresenceWarning() string {
	privileges := make([]string, len(g.Privileges))
	for i, r := range g.Privileges {
		privileges[i] = strings.ToLower(r.Privilege)
		if len(r.Columns) > 0 {
			privileges[i] += " (" + strings.Join(r.Columns, ", ") + ")"
		}
	}
	grant := fmt.Sprintf("grant %s on %s.%s to %s;", strings.Join(privileges, ", "), postgres.Quote(g.schema), PresenceTable, postgres.Quote(g.role))
	return fmt.Sprintf("this role lacks privileges on %s, so a killed process is replaced only after a timeout. As the owner of that table, run: %s",
		PresenceTable, grant)
}
