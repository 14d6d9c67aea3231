package config

import (
	"regexp"

	"github.com/millrace-go/millrace/internal/format/connstring"
	"github.com/millrace-go/millrace/internal/format/usertext"
)

// consolePassword asks for a long password, because the console slows guessing and locks nobody out.
func consolePassword(value any) string {
	if n := len(value.(string)); n > 0 && n < 12 {
		return "use at least 12 random characters"
	}
	return ""
}

var headerPattern = regexp.MustCompile(`^[A-Za-z0-9_-]*$`)

func headerName(value any) string {
	if !headerPattern.MatchString(value.(string)) {
		return "use the name of a header, such as X-Forwarded-User"
	}
	return ""
}

func networks(value any) string {
	if _, err := usertext.Networks(value.(string)); err != nil {
		return err.Error()
	}
	return ""
}

// problems checks the console's settings against each other.
func (c Console) problems() []Problem {
	switch {
	case c.Password == "" && c.ViewerPassword == "" && c.UserHeader == "" && !c.ReadOnly && !connstring.Loopback(c.Listen):
		return []Problem{{Key: "console.listen", Remedy: "other machines can reach this address: set MILLRACE_CONSOLE_PASSWORD"}}
	case c.Password != "" && c.Password == c.ViewerPassword:
		return []Problem{{Key: "console.viewer_password", Remedy: "use another password than console.password, or viewers are operators"}}
	case c.HidePayloads && c.ViewerPassword == "" && !c.ReadOnly:
		return []Problem{{Key: "console.hide_payloads", Remedy: "it applies to viewers only: set MILLRACE_CONSOLE_VIEWER_PASSWORD"}}
	case c.UserHeader != "" && c.TrustedProxies == "":
		return []Problem{{Key: "console.user_header", Remedy: "any client can send a header: set console.trusted_proxies to the proxy's address"}}
	case c.UserHeader == "" && c.TrustedProxies != "":
		return []Problem{{Key: "console.trusted_proxies", Remedy: "they are trusted only to name the user: set console.user_header"}}
	}
	return nil
}
