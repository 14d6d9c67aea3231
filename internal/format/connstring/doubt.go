package connstring

import (
	"regexp"
	"slices"
	"strings"
)

// freeNames are the parameters whose values may contain an @.
const freeNames = `(user|password|passfile|dbname|host|options|krb\w+|ssl\w+|\w*application_name)`

var (
	freeParameter = regexp.MustCompile(`[?&]` + freeNames + `=[^&#]*`)

	// usualName matches the parameters that a password is unlikely to contain by chance. Other names work too.
	usualName = regexp.MustCompile(`(?i)^(host|hostaddr|port|user|dbname|database|passfile|options|service|search_path|timezone|datestyle|` +
		`keepalives|gssencmode|krbsrvname|krbspn|(ssl)?password|ssl(mode|cert|key|rootcert|sni|negotiation|certmode|compression)|[a-z]{3,}(_[a-z]{3,})+)$`)

	// loginInside matches a value that has swallowed a password, because a separator is missing or a URL stands in its place.
	loginInside = regexp.MustCompile(`(?i)password *=|://.*@`)
)

// isName reports whether a driver or a server could know a parameter. A URL with a wrong scheme, for example, reads as one long name.
func isName(name string) bool { return name != "" && !strings.ContainsAny(name, ":/@") }

// strayAt reports whether an @ after a URL's host may be the true end of the login. head ends with that host. rest is tail without
// the parameters that may contain an @.
func strayAt(head, tail string) (rest string, stray bool) {
	rest = freeParameter.ReplaceAllString(tail, "")
	at := strings.LastIndexByte(rest, '@')
	return rest, at >= 0 && strings.Contains(head+rest[:at], ":")
}

// misplacesPassword reports whether a password that was given as a parameter may have become another part of the address.
func (a Address) misplacesPassword() bool {
	afterPassword := false
	for _, p := range a.parameters {
		if !p.secret() && loginInside.MatchString(p.value) || afterPassword && !usualName.MatchString(p.name) {
			return true
		}
		afterPassword = afterPassword || p.secret()
	}
	return loginInside.MatchString(a.database) || slices.ContainsFunc(a.hosts, loginInside.MatchString)
}
