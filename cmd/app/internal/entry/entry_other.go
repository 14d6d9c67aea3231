//go:build !unix

package entry

import (
	"fmt"
	"os"
)

// Main says where the commands run, and returns the exit code of an error.
func Main() int {
	fmt.Fprintln(os.Stderr, "millrace: this program needs Unix: run it in WSL or in a container. Your own program can use the libraries here.")
	return 1
}
