package usertext

import (
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"strings"
)

// Networks reads IP addresses and networks such as 10.0.0.0/8, separated by commas or spaces.
func Networks(list string) (networks []netip.Prefix, err error) {
	for text := range strings.FieldsSeq(strings.ReplaceAll(list, ",", " ")) {
		network, err := netip.ParsePrefix(text)
		if address, notAddress := netip.ParseAddr(text); notAddress == nil {
			network, err = address.Unmap().Prefix(address.Unmap().BitLen())
		}
		if err != nil {
			return nil, fmt.Errorf("%q must be an IP address or a network, such as 127.0.0.1 or 10.0.0.0/8", text)
		}
		networks = append(networks, network)
	}
	return networks, nil
}

// PageURL checks the address of a web page that others link to. Its error never repeats the text, which may hold a login.
func PageURL(text string) error {
	parsed, err := url.Parse(text)
	if err != nil || parsed.Scheme != "http" && parsed.Scheme != "https" || parsed.Host == "" || strings.ContainsAny(text, "@?#") {
		return errors.New("use an address such as https://billing.example.com/millrace/, without a login or parameters")
	}
	return nil
}
