// Command millrace carries committed events to Kafka and shows that it does: see "millrace help".
package main

import (
	"os"

	"github.com/millrace-go/millrace/cmd/app/internal/entry"
)

func main() {
	os.Exit(entry.Main())
}
