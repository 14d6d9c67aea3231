package connstring

import (
	"net/url"
	"regexp"
	"strings"
)

var (
	cutPassword = regexp.MustCompile(`password=[^&]*#`)
	// oneName matches a database name and parameters in which no port or path follows an @.
	oneName = regexp.MustCompile(`^/[^/:?#]*(\?\w+=[^/:#]*)?$`)
)

// Setting checks an address in the command's configuration, and returns it for display. It is stricter than Parse, because the command
// also passes its address to your programs: it accepts only a standard URL, and of the doubtful ones only those with an @ in one name.
// The result then has no host and no path. Otherwise, those are safe to show.
func Setting(text string) (*url.URL, error) {
	scheme, rest, _ := strings.Cut(text, ":")
	if scheme = strings.ToLower(scheme); !isScheme(scheme) {
		return nil, errNoURL
	}
	rest = strings.TrimPrefix(rest, "//")
	head, tail := cutBefore(rest, "/?#")
	names, doubtful := strayAt(head, tail)
	if doubtful && !oneName.MatchString(names) || cutPassword.MatchString(rest) {
		return nil, errURL
	}
	parsed, err := url.Parse(text)
	switch {
	case err == nil && doubtful:
		return &url.URL{Scheme: scheme}, nil
	case err == nil && parsed.Opaque == "":
		return parsed, nil
	case strings.Contains(rest, "@"):
		return nil, errURL
	}
	return nil, errNoURL
}
