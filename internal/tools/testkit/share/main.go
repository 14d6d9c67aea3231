// Command share starts one PostgreSQL server and one Kafka broker for the tests of many packages.
// It prints one line with the environment variables that lead tests to them, and ends them when its standard input ends.
package main

import (
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func main() {
	if err := share(); err != nil {
		fmt.Fprintln(os.Stderr, "share:", err)
		os.Exit(1)
	}
}

func share() error {
	variables, err := testkit.Environment()
	if err != nil {
		return err
	}
	fmt.Println(strings.Join(variables, " "))
	_, err = io.Copy(io.Discard, os.Stdin)
	return err
}
