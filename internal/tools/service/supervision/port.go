package supervision

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"strconv"
	"strings"
)

// PickPort returns the service's previous port, so that its address survives a restart. If that port is unknown or
// taken, it returns a port from FreePort.
func PickPort(file string) (int, error) {
	if content, err := os.ReadFile(file); err == nil {
		if port, err := strconv.Atoi(strings.TrimSpace(string(content))); err == nil && tryPort(port) == nil {
			return port, nil
		}
	}
	return FreePort()
}

// FreePort returns a free port on loopback for a server that opens it later. The port lies below those that Linux and macOS
// assign by default, because any other socket could get one of those while the server starts or restarts.
func FreePort() (port int, err error) {
	const first, count, tries = 12_000, 14_000, 100 // ends before the ports of docker-compose.yml
	for range tries {
		port = first + rand.IntN(count)
		if err = tryPort(port); err == nil {
			return port, nil
		}
	}
	return 0, fmt.Errorf("found no free port from %d to %d: %w", first, first+count-1, err)
}

func tryPort(port int) error {
	listener, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
	if err != nil {
		return err
	}
	return listener.Close()
}

// KeepPort writes the port down for PickPort.
func KeepPort(file string, port int) error {
	return os.WriteFile(file, []byte(strconv.Itoa(port)+"\n"), 0o644)
}
