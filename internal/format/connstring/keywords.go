package connstring

import (
	"regexp"
	"strings"
)

const spaces = " \t\n\r\v\f"

// keyword matches the first key of a list, and its value with or without quotes.
var keyword = regexp.MustCompile(`(?s)^([^=\s\v]+)[\s\v]*=[\s\v]*(?:'((?:\\.|[^\\'])*)'|((?:\\.?|[^\\'\s\v])(?:\\.?|[^\\\s\v])*)|$)`)

// parseKeywords only checks a list of keys and values, because both drivers read it alike. Values keep their backslashes.
func parseKeywords(text string) (Address, error) {
	a := Address{keywords: text}
	for rest := strings.TrimLeft(text, spaces); rest != ""; rest = strings.TrimLeft(rest, spaces) {
		pair := keyword.FindStringSubmatch(rest)
		if pair == nil || !isName(pair[1]) {
			return Address{}, errKeywords
		}
		a.parameters = append(a.parameters, parameter{pair[1], pair[2] + pair[3]})
		rest = rest[len(pair[0]):]
	}
	if a.misplacesPassword() {
		a.Doubt = errKeywords
	}
	return a, nil
}
