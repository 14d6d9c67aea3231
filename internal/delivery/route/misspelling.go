package route

// Types of one topic often look alike, such as OrderPaid and OrderUnpaid, or PriceSetV1 and PriceSetV2. So the distance between two whole
// names would report many correct ones. This file compares them word by word instead.

import (
	"regexp"
	"slices"
	"strings"

	"github.com/millrace-go/millrace/internal/format/suggest"
)

// minTypoLength is the length from which a word can have a typo. Shorter ones, such as "On" and "In", differ on purpose.
const minTypoLength = 4

var (
	// goPackage matches what Watermill's cqrs puts in front of a struct's name, such as "*main.", and the first letter of that name.
	goPackage = regexp.MustCompile(`^\*?([a-z][\w./-]*)\.(\p{Lu})`)
	word      = regexp.MustCompile(`\p{Lu}+\p{Ll}*|\p{L}\p{Ll}*|\p{N}+`)
	number    = regexp.MustCompile(`\d+`)
)

// MayBeMisspelt reports whether two different names probably mean one type. They then differ only in case, separators, their Go package,
// a last word Event or Command, or a typo in one word.
func MayBeMisspelt(a, b string) bool {
	if differByPackage(a, b) {
		return false
	}
	for _, x := range spellings(a) {
		for _, y := range spellings(b) {
			if len(x) > 0 && strings.Join(x, "") == strings.Join(y, "") || haveOneTypo(x, y) {
				return true
			}
		}
	}
	return false
}

// differByPackage reports whether two names have packages that probably tell them apart, as in "order.Created" and "user.Created", or in
// "shop.v1.OrderPaid" and "shop.v2.OrderPaid".
func differByPackage(a, b string) bool {
	x, y := goPackage.FindStringSubmatch(a), goPackage.FindStringSubmatch(b)
	if x == nil || y == nil || x[1] == y[1] {
		return false
	}
	return len(spellings(a)[1]) == 1 || !slices.Equal(number.FindAllString(x[1], -1), number.FindAllString(y[1], -1))
}

// spellings returns the lower-case words of a name, with and without its package. "order.Paid" can mean both.
func spellings(name string) (all [2][]string) {
	for i, text := range []string{name, goPackage.ReplaceAllString(name, "$2")} {
		for _, w := range word.FindAllString(text, -1) {
			all[i] = append(all[i], strings.ToLower(w))
		}
		if last := len(all[i]) - 1; last > 0 && (all[i][last] == "event" || all[i][last] == "command") {
			all[i] = all[i][:last]
		}
	}
	return all
}

func haveOneTypo(a, b []string) bool {
	if len(a) != len(b) {
		return false
	}
	for i := range a {
		if a[i] != b[i] {
			return isTypo(a[i], b[i]) && slices.Equal(a[i+1:], b[i+1:])
		}
	}
	return false
}

// isTypo reports whether two words begin alike, and differ in one letter. A "y" counts as an "i", so OrderPayed and
// OrderPaid match. Another first letter usually makes another word, as in "locked" and "blocked".
func isTypo(a, b string) bool {
	if min(len(a), len(b)) < minTypoLength || a[0] != b[0] || strings.ContainsAny(a, "0123456789") {
		return false
	}
	return suggest.Mistakes(strings.ReplaceAll(a, "y", "i"), strings.ReplaceAll(b, "y", "i")) <= 1
}
