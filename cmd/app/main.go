// Command millrace runs, inspects and repairs an installation of Millrace: see "millrace help".
package main

import (
	"os"

	"github.com/millrace-go/millrace/cmd/app/internal/entry"
)

func main() {
	os.Exit(entry.Main())
}
