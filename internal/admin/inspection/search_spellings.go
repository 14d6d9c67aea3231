package inspection

import (
	"encoding/hex"
	"regexp"
	"slices"
	"strings"
)

// hasTextSQL is the term {{has_text COLUMN}}: the column contains one of the three spellings that payload_text.sql has stored. A spelling
// that the text lacks is null, for which PostgreSQL does not read the column again.
const hasTextSQL = `((position((select decode((string_to_array(current_setting('millrace.contains'), ','))[1], 'hex')) in ${1}) > 0
  or position((select decode((string_to_array(current_setting('millrace.contains'), ','))[2], 'hex')) in ${1}) > 0
  or position((select decode((string_to_array(current_setting('millrace.contains'), ','))[3], 'hex')) in ${1}) > 0) is true)`

var hasText = regexp.MustCompile(`\{\{has_text ([a-z.]+)\}\}`)

var (
	// jsonString also matches a string whose end is cut off.
	jsonString = regexp.MustCompile(`(?s)"(?:[^"\\]|\\.)*(?:"|\\?$)`)
	// betweenStrings matches what JSON can have outside its strings.
	betweenStrings = regexp.MustCompile(`^(?:[\s{}\[\]:,0-9.eE+-]|true|false|null)*$`)
	punctuation    = regexp.MustCompile(`\s*([{}\[\]:,])\s*`)
	spacing        = strings.NewReplacer(":", ": ", ",", ", ")
)

// spellings returns the text, and how a payload may have it if it is a piece of JSON. The console shows JSON with indentation, but
// producers write it without spaces, or with one after each colon and comma. Spaces inside strings stay.
func spellings(text string) []string {
	all := []string{text}
	if !strings.ContainsAny(text, `"[{`) {
		return all
	}
	for _, opening := range []string{"", `"`} { // the piece may begin inside a string
		whole := opening + text
		inside, outside := jsonString.FindAllString(whole, -1), jsonString.Split(whole, -1)
		if slices.ContainsFunc(outside, func(part string) bool { return !betweenStrings.MatchString(part) }) {
			continue
		}
		var compact, spaced string
		for n, part := range outside {
			part = punctuation.ReplaceAllString(strings.TrimSpace(part), "$1")
			compact, spaced = compact+part, spaced+spacing.Replace(part)
			if n < len(inside) {
				compact, spaced = compact+inside[n], spaced+inside[n]
			}
		}
		for _, one := range []string{compact[len(opening):], spaced[len(opening):]} {
			if !slices.Contains(all, one) {
				all = append(all, one)
			}
		}
		break
	}
	return all
}

// encodeSpellings returns the parameter of payload_text.sql.
func encodeSpellings(text string) string {
	all := spellings(text)
	for n, one := range all {
		all[n] = hex.EncodeToString([]byte(one))
	}
	return strings.Join(all, ",")
}
