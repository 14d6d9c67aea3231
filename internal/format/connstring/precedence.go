package connstring

import (
	"cmp"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/jackc/pgservicefile"
)

// loginNames are the parameters that a URL can also give in its own parts.
var loginNames = []string{"user", "password", "host", "port", "dbname"}

// standardName returns libpq's name of a parameter. Both drivers also accept "database".
func (p parameter) standardName() string {
	if p.name == "database" {
		return "dbname"
	}
	return p.name
}

// withoutOverridden returns a URL that names its login, its database, its hostaddr and its root certificate only once, because the
// drivers choose differently between two values. As in libpq, the last parameter wins. An empty one overrides no part of the login.
func (a Address) withoutOverridden() Address {
	var kept []parameter
	for _, p := range a.parameters {
		p.name = p.standardName()
		ofLogin := slices.Contains(loginNames, p.name)
		if p.value == "" && ofLogin {
			continue
		}
		if p.value != "" && (ofLogin || p.name == "hostaddr" || p.name == "sslrootcert") {
			kept = slices.DeleteFunc(kept, func(earlier parameter) bool { return earlier.name == p.name })
		}
		kept = append(kept, p)
	}
	a.parameters = kept
	for name, part := range map[string]*string{"user": &a.user, "password": &a.password, "dbname": &a.database} {
		if a.has(name) {
			*part = ""
		}
	}
	return a
}

// settings returns the last value of each setting that the address itself gives. It omits the empty values of a URL and of a login.
func (a Address) settings() map[string]string {
	settings := map[string]string{
		"user": a.user, "password": a.password, "host": strings.Join(a.hosts, ","), "port": strings.Join(a.ports, ","), "dbname": a.database,
	}
	maps.DeleteFunc(settings, func(_, value string) bool { return value == "" })
	for _, p := range a.parameters {
		name := p.standardName()
		mayBeEmpty := !a.IsURL() && !slices.Contains(loginNames, name)
		if p.value != "" || mayBeEmpty {
			settings[name] = p.value
		}
	}
	return settings
}

// service returns the settings in the service file, or nil if no service is named. known is false if the named one cannot be read.
// The driver then reports why.
func (a Address) service() (settings map[string]string, known bool) {
	own := a.settings()
	name, given := own["service"]
	if !given {
		name = os.Getenv("PGSERVICE")
	}
	if name == "" {
		return nil, true
	}
	path := cmp.Or(own["servicefile"], os.Getenv("PGSERVICEFILE"))
	if home, err := os.UserHomeDir(); err == nil {
		path = cmp.Or(path, filepath.Join(home, ".pg_service.conf"))
	}
	file, err := pgservicefile.ReadServicefile(path)
	if err != nil {
		return nil, false
	}
	for _, service := range file.Services {
		if service.Name == name {
			return service.Settings, true
		}
	}
	return nil, false
}

// EncodeForPQ is Encode for lib/pq. That driver lets a service file override the address, and takes the first sslmode of a URL.
// EncodeForPQ gives it libpq's precedence, but keeps a stronger sslmode that libpq would override.
func (a Address) EncodeForPQ() string {
	service, _ := a.service()
	mode := stronger(a.SSLMode(), service["sslmode"])
	for _, p := range a.parameters {
		if a.IsURL() && p.name == "sslmode" {
			mode = stronger(mode, p.value)
		}
	}
	if service == nil {
		if a.has("sslmode") && mode != "" {
			a.parameters = slices.Concat([]parameter{{"sslmode", mode}}, a.parameters)
		}
		return a.Encode()
	}
	settings := map[string]string{}
	for name, value := range service {
		settings[parameter{name: name}.standardName()] = value
	}
	maps.Copy(settings, a.settings())
	settings["service"] = "" // otherwise lib/pq would read the file again
	if mode != "" {
		settings["sslmode"] = mode
	}
	return encodeKeywords(settings)
}
