package postgres_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// login is what a driver would use. These tests never connect, because a misread address can name any host.
type login struct {
	place    string // a driver or a server may quote all of it
	password string
}

func loginOfPGX(c *pgconn.Config) login {
	place := fmt.Sprintf("%s %s:%d", c.User, c.Host, c.Port)
	for _, other := range c.Fallbacks {
		place += fmt.Sprintf(",%s:%d", other.Host, other.Port)
	}
	return login{fmt.Sprint(place, " ", c.Database, " ", c.RuntimeParams), c.Password}
}

func onPGX(address string) (login, error) {
	config, err := postgres.ParseServicePool(address)
	if err != nil {
		return login{}, err
	}
	return loginOfPGX(&config.ConnConfig.Config), nil
}

func onPQ(address string) (login, error) {
	c, err := postgres.ParsePQ(address)
	place := fmt.Sprintf("%s %s:%d", c.User, c.Host, c.Port)
	for _, other := range c.Multi {
		place += fmt.Sprintf(",%s:%d", other.Host, other.Port)
	}
	return login{fmt.Sprint(place, " ", c.Database, " ", c.Runtime), c.Password}, err
}

func TestAnyPasswordIsReadOrExplainedAndNeverShown(t *testing.T) {
	t.Parallel()
	for _, password := range append(testkit.Passwords(200), "4711/kV9w", "/kV9wX2", "Zq7h@kV9w/X2", "Zq7h&kV9w=X2", "Zq7h kV9w=X2") {
		right := login{"shop db.example.com:6432 orders map[]", password}
		for _, spelling := range testkit.Spellings(t, "postgres://db.example.com:6432/orders", "shop", password) {
			plain, err := pgconn.ParseConfig(spelling.Address)
			pgxAccepts := err == nil && loginOfPGX(plain) == right
			check := func(got login, err error) {
				if spelling.Proper || pgxAccepts {
					require.NoError(t, err, spelling.Address)
					require.Equal(t, right, got, spelling.Address)
				}
				if err != nil {
					require.ErrorContains(t, err, "use postgres://", spelling.Address)
				} else {
					err = postgres.ExplainLogin(spelling.Address, fmt.Errorf("no login at %s", got.place))
				}
				testkit.NoPartOf(t, password, err.Error())
			}
			check(onPGX(spelling.Address))
			check(onPQ(spelling.Address))
		}
	}
}

func TestBothDriversReadAnUnusualAddressAlike(t *testing.T) {
	t.Parallel()
	for address, want := range map[string]login{
		"postgres://u:p@db:1/team@corp/shop?sslmode=disable":                    {"u db:1 team@corp/shop map[]", "p"},
		"POSTGRES://u@corp:p@ss@db:1/shop?sslmode=disable":                      {"u@corp db:1 shop map[]", "p@ss"},
		"postgres://u:a#b?c{d@db:1/shop?sslmode=disable":                        {"u db:1 shop map[]", "a#b?c{d"},
		"postgres://db:1?dbname=x&user=u@corp&password=p=&ssl=true":             {"u@corp db:1 x map[]", "p="},
		"postgres://u:p@[::1]:1,[::2],c:3/shop?sslmode=disable":                 {"u ::1:1,::2:5432,c:3 shop map[]", "p"},
		"postgres://u:p@db:%31/shop?sslmode=disable":                            {"u db:1 shop map[]", "p"},
		"postgres://u:p@%2Frun%2Fa@b:1/shop":                                    {"u /run/a@b:1 shop map[]", "p"},
		"postgres://u:p@db:1/shop?sslmode=disable&a.b=1&&":                      {"u db:1 shop map[a.b:1]", "p"},
		"postgres://u:p@::1/shop?port=1&sslmode=disable":                        {"u ::1:1 shop map[]", "p"},
		"postgres://u@a,b:1/shop?sslmode=disable&password=a+b&x.y=1&x.y=2#note": {"u a:5432,b:1 shop map[x.y:2#note]", "a+b"},
		"postgres://u:p@db:1/shop?search_path=a,+b&timezone=Etc/GMT+1":          {"u db:1 shop map[search_path:a, b timezone:Etc/GMT+1]", "p"},
		"postgres://u:p@db:1/shop?fallback_application_name=a":                  {"u db:1 shop map[application_name:a]", "p"},
		`host = db port=1 user=u password='a \' b' dbname=x sslmode=disable`:    {"u db:1 x map[]", "a ' b"},
	} {
		got, err := onPGX(address)
		require.NoError(t, err, address)
		require.Equal(t, want, got, address)
		got, err = onPQ(address)
		require.NoError(t, err, address)
		require.Equal(t, want, got, address)
	}
}

func TestAPlusInThePasswordParameterIsNamedWhenTheLoginFails(t *testing.T) {
	t.Parallel()
	require.ErrorContains(t, postgres.ExplainLogin("postgres://u@db/shop?password=a+b", errors.New("refused")), "+ as %2B")
}

func TestAsInLibpqAListOfHostsIgnoresPGPORT(t *testing.T) {
	t.Setenv("PGPORT", "1")
	for _, parse := range []func(string) (login, error){onPGX, onPQ} {
		got, err := parse("postgres://u:p@a,b/shop?sslmode=disable")
		require.NoError(t, err)
		require.Equal(t, login{"u a:5432,b:5432 shop map[]", "p"}, got)
	}
}

func TestParametersOverrideAListOfHostsAndPorts(t *testing.T) {
	t.Parallel()
	got, err := onPQ("postgres://u:p@a:1,b:2/shop?host=c&port=3&sslmode=disable")
	require.NoError(t, err)
	require.Equal(t, login{"u c:3 shop map[]", "p"}, got)
}

func TestAMistakeElsewhereInTheAddressShowsNoPassword(t *testing.T) {
	t.Parallel()
	for _, address := range []string{
		"postgresql+psycopg://u:kV9wX2@db/shop?sslmode=disable", " postgres://u:kV9wX2@db/shop?sslmode=disable", "postgres://u:kV9wX2/shop",
		"postgres://u@db/shop&password=kV9wX2", "postgres://u@db/shop?application_name=a?password=kV9wX2", "postgres://u%3AkV9wX2@db/shop",
		"host=db;password=kV9wX2", "dbname=postgres://u:kV9wX2@db/shop",
	} {
		got, err := onPGX(address)
		if err == nil {
			err = postgres.ExplainLogin(address, fmt.Errorf("no login at %s", got.place))
		}
		require.ErrorContains(t, err, "use postgres://", address)
		testkit.NoPartOf(t, "kV9wX2", err.Error())
	}
}
