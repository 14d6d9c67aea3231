package web

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/maphash"
	"net/http"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/console"
)

const (
	penalty     = 500 * time.Millisecond // of a wrong password, for its whole address
	longestWait = 10 * time.Second       // for a turn
	knownCookie = "millrace_console"
)

var (
	loginNeeded      = &refusal{http.StatusUnauthorized, "Log in with your own name, which goes to the audit, and the console's password."}
	errWrongPassword = errors.New("wrong password")
)

// passwords checks the passwords of one address one at a time, and pauses after a wrong one. Right passwords wait too. Otherwise a
// guesser could send many at once, and take the only quick answer.
//
// All users behind a proxy share an address. So a browser that has logged in gets a cookie, with which the same password skips the
// queue. The cookie alone admits nobody.
type passwords struct {
	roles  map[string]console.Role // by seal
	key    []byte
	seed   maphash.Seed
	turns  [256]chan struct{} // addresses share these, so that memory has a bound
	logger watermill.LoggerAdapter
}

func newPasswords(settings config.Console, logger watermill.LoggerAdapter) *passwords {
	p := &passwords{key: []byte(rand.Text()), seed: maphash.MakeSeed(), logger: logger}
	p.roles = map[string]console.Role{p.seal(settings.ViewerPassword): console.Viewer, p.seal(settings.Password): console.Operator}
	delete(p.roles, p.seal(""))
	for n := range p.turns {
		p.turns[n] = make(chan struct{}, 1)
	}
	return p
}

// seal hashes a password with a key of this process. Neither a seal nor the time to compare it tells anything about the password.
func (p *passwords) seal(password string) string {
	mac := hmac.New(sha256.New, p.key)
	mac.Write([]byte(password))
	return hex.EncodeToString(mac.Sum(nil))
}

func (p *passwords) check(w http.ResponseWriter, r *http.Request) (console.User, *refusal) {
	name, password, given := r.BasicAuth()
	if !given {
		return console.User{}, loginNeeded
	}
	seal := p.seal(password)
	user := console.User{Name: strings.TrimSpace(name), Role: p.roles[seal]}
	if cookie, err := r.Cookie(knownCookie); err == nil && hmac.Equal([]byte(cookie.Value), []byte(seal)) && user.Role != "" {
		return user, nil
	}
	turn := p.turnOf(r)
	select {
	case turn <- struct{}{}:
		defer func() { <-turn }()
	case <-time.After(longestWait):
		return console.User{}, &refusal{http.StatusTooManyRequests, "Too many wrong passwords have come from your address. Try again later."}
	}
	if user.Role == "" {
		p.logger.Error("A login to the console failed", errWrongPassword,
			watermill.LogFields{"address": peer(r).String(), "user": fmt.Sprintf("%.64q", name)})
		<-time.After(penalty) // also if the client has disconnected
		return console.User{}, loginNeeded
	}
	//nolint:gosec // TLS ends at the proxy, and the cookie is no credential
	http.SetCookie(w, &http.Cookie{Name: knownCookie, Value: seal, HttpOnly: true, SameSite: http.SameSiteLaxMode})
	return user, nil
}

func (p *passwords) turnOf(r *http.Request) chan struct{} {
	address := peer(r).AsSlice()
	return p.turns[maphash.Bytes(p.seed, address[:min(len(address), 8)])%uint64(len(p.turns))] // an IPv6 host has a whole /64
}
