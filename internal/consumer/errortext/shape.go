// Package errortext tells the kind of a failure from the data in its text.
//
// Shape looks at one text, so it must take every number for data. Package errorpattern sees many, and keeps the parts with few values.
package errortext

import (
	"regexp"
	"slices"
	"strings"
)

var (
	// variable matches quoted text, UUIDs, hexadecimal runs and numbers. An apostrophe in a word neither begins nor ends a quote.
	variable = regexp.MustCompile(
		`"(?:[^"\\]|\\.)*"|\B'(?:[^']|\b'\b)*'\B|` + "`[^`]*`" +
			`|[0-9a-fA-F]{8}-[0-9a-fA-F]{4}-[0-9a-fA-F]{4}-[0-9a-fA-F]{4}-[0-9a-fA-F]{12}` +
			`|0[xX][0-9a-fA-F]+|\b[0-9a-fA-F]{8,}\b|[0-9]+`)
	// code matches the likes of "country DE" and "currency=EUR".
	code = regexp.MustCompile(`[a-z][ =:]+[A-Z]{2,3}\b`)
	// terms look like codes, but belong to the message.
	terms = strings.Fields(`ACK ACL API AWS CPU CRC CSV DB DNS EOF GET GCS ID IO IP JWT KEY KMS NUL OK OOM OS PDF PUT RPC SDK SKU SMS SNS SQL SQS
		SSH SSL TCP TLS TTL UDP URI URL UTC UTF VAT XML`)
)

// Shape returns the text with "?" in place of its data.
func Shape(text string) string {
	return code.ReplaceAllStringFunc(variable.ReplaceAllLiteralString(text, "?"), func(match string) string {
		at := strings.LastIndexAny(match, " =:") + 1
		if slices.Contains(terms, match[at:]) {
			return match
		}
		return match[:at] + "?"
	})
}

// Any stands for any text, in the patterns of package errorpattern and in those that people type.
const Any = "…"

var toLike = strings.NewReplacer(`\`, `\\`, `%`, `\%`, `_`, `\_`, Any, `%`)

// Like converts a pattern for SQL's LIKE.
func Like(pattern string) string { return toLike.Replace(pattern) }
