package web

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/console"
	"github.com/millrace-go/millrace/internal/format/connstring"
	"github.com/millrace-go/millrace/internal/format/usertext"
)

// login decides who has sent a request.
type login struct {
	config.Console
	localUser string
	proxies   []netip.Prefix
	passwords *passwords // nil = the console has none
	logger    watermill.LoggerAdapter
	forwarded sync.Once
}

func newLogin(settings config.Console, localUser string, logger watermill.LoggerAdapter) (*login, error) {
	l := &login{Console: settings, localUser: cmp.Or(localUser, "console"), logger: logger}
	if settings.Password != "" || settings.ViewerPassword != "" {
		l.passwords = newPasswords(settings, logger)
	}
	var err error
	l.proxies, err = usertext.Networks(settings.TrustedProxies)
	return l, err
}

// Unguarded reports whether every request that reaches the listener may make changes. Only dev and demo serve such a console.
func Unguarded(c config.Console) bool {
	return c.Password == "" && c.ViewerPassword == "" && c.UserHeader == "" && !c.ReadOnly
}

type userKey struct{}

// userOf returns the user that guard has found.
func userOf(r *http.Request) console.User {
	user, _ := r.Context().Value(userKey{}).(console.User)
	return user
}

// refusal tells a browser what it lacks.
type refusal struct {
	status int
	text   string
}

// guard lets only the requests of users through.
func (l *login) guard(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, refused := l.identify(w, r)
		if refused != nil {
			if refused.status == http.StatusUnauthorized {
				w.Header().Set("WWW-Authenticate", `Basic realm="Millrace", charset="UTF-8"`)
			}
			http.Error(w, refused.text, refused.status)
			return
		}
		if l.ReadOnly {
			user.Role = console.Viewer
		}
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), userKey{}, user)))
	})
}

// identify takes the role from the password. It takes the name from the proxy, or else from the login, or else from this process.
func (l *login) identify(w http.ResponseWriter, r *http.Request) (user console.User, refused *refusal) {
	if l.passwords == nil {
		user, refused = console.User{Name: l.localUser, Role: console.Operator}, l.checkWithoutPassword(r)
	} else {
		user, refused = l.passwords.check(w, r)
	}
	if refused == nil && l.UserHeader != "" {
		user.Name, refused = l.nameFromProxy(r)
	}
	if refused == nil && user.Name == "" {
		refused = loginNeeded
	}
	return user, refused
}

var errForwarded = errors.New("set MILLRACE_CONSOLE_PASSWORD, console.user_header or console.read_only")

func (l *login) checkWithoutPassword(r *http.Request) *refusal {
	if header := forwardingHeader(r); header != "" && Unguarded(l.Console) {
		l.forwarded.Do(func() {
			l.logger.Error("A proxy forwards requests to a console without a password: all its clients are operators", errForwarded,
				watermill.LogFields{"header": header})
		})
	}
	// Any web page can point its own name at 127.0.0.1. The browser then treats the console as part of that page's site, and lets
	// the page set any header.
	local := connstring.Loopback(l.Listen) || !l.ReadOnly && peer(r).IsLoopback()
	if local && !connstring.Loopback(r.Host) {
		return &refusal{http.StatusForbidden, "Open the console at localhost or 127.0.0.1. For other names, set MILLRACE_CONSOLE_PASSWORD."}
	}
	return nil
}

// forwardingHeader returns the name of a header that only proxies add, or "". A proxy does not have to add any.
func forwardingHeader(r *http.Request) string {
	for name := range r.Header {
		if name == "Forwarded" || name == "Via" || name == "X-Real-Ip" || strings.HasPrefix(name, "X-Forwarded-") {
			return name
		}
	}
	return ""
}

func (l *login) nameFromProxy(r *http.Request) (string, *refusal) {
	from := peer(r)
	if !slices.ContainsFunc(l.proxies, func(network netip.Prefix) bool { return network.Contains(from) }) {
		return "", &refusal{http.StatusForbidden, "Open the console through its proxy. " + from.String() + " is not in console.trusted_proxies."}
	}
	// With two values, the proxy has added its own and kept the client's.
	if names := r.Header.Values(l.UserHeader); len(names) == 1 && strings.TrimSpace(names[0]) != "" {
		return strings.ToValidUTF8(strings.TrimSpace(names[0]), "?"), nil
	}
	return "", &refusal{http.StatusForbidden, "The proxy must send the user's name once, in the header " + l.UserHeader + "."}
}

// peer returns the other end of the connection. An address that cannot be read is in no network.
func peer(r *http.Request) netip.Addr {
	from, _ := netip.ParseAddrPort(r.RemoteAddr)
	return from.Addr().Unmap().WithZone("")
}
