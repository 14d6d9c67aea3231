// Command millrace runs, inspects and repairs an installation of Millrace: see "millrace help".
//
// This is the same program as cmd/app. "go install" names a binary after its folder, so install this package.
package main

import (
	"os"

	"github.com/millrace-go/millrace/cmd/app/internal/entry"
)

func main() {
	os.Exit(entry.Main())
}
