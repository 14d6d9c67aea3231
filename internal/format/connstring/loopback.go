package connstring

import (
	"net"
	"net/url"
	"strings"
)

// Loopback reports whether a host, with or without a port, names this machine without a DNS lookup.
func Loopback(address string) bool {
	host := (&url.URL{Host: address}).Hostname()
	return strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback()
}
