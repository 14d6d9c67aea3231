package config_test

import (
	"fmt"

	"github.com/millrace-go/millrace/config"
)

// Everything that is wrong is told at once, with where it is written and what to do.
func ExampleLoad() {
	_, _, err := config.Load(config.Sources{
		Environment: []string{"MILLRACE_RELAY_LEASE=10", "MILLRACE_SCHMEA=shop"},
		Flags:       map[string]string{"listen": "8481"},
		FlagNames:   map[string]string{"listen": "listen"},
	})
	fmt.Println(err)
	// Output:
	// invalid configuration:
	//   schmea (environment MILLRACE_SCHMEA): unknown key: schema is meant?
	//   relay.lease (environment MILLRACE_RELAY_LEASE): "10" is not valid: write a duration with its unit, such as 500ms, 10s, 5min, 336h, 14d or "2 weeks"
	//   listen (flag --listen): "8481" is not valid: use host:port such as 127.0.0.1:8481, or :8481 for all interfaces
}
