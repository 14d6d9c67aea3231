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

// Setting checks an address in the command's configuration, and returns a URL whose host and path are safe to show.
//
// It accepts less than Parse: only a URL that net/url can read. The command passes its address on to your programs, and their
// drivers may read any other spelling differently.
//
// An @ after the host usually means that a password with a / was not percent-encoded, so Setting refuses such a URL. The exception is
// an @ that no port or path follows, as in postgres://db:5432/team@corp. That may be a database's name, so Setting accepts it. But it
// may also be the user "db" with the password "5432/team", so the result then has only the scheme.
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
