//go:build !unix

package millracetest

import "fmt"

func ownServer() (string, error) {
	return "", fmt.Errorf("set %s or Config.ServerURL, because the kit starts its own server only on Unix", serverVariable)
}
