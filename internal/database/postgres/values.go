package postgres

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// IsText reports whether PostgreSQL's text and jsonb can hold s unchanged.
func IsText(s string) bool { return utf8.ValidString(s) && !strings.ContainsRune(s, 0) }

// IsASCII reports whether s reaches the database and returns unchanged, whatever the encodings of server and session are.
func IsASCII(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r == 0 || r > unicode.MaxASCII })
}

// ValidateTexts takes values by the names of their fields, and returns an error that names each field that fails IsText.
func ValidateTexts(fields map[string]string) error {
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if !IsText(fields[name]) {
			errs = append(errs, fmt.Errorf("%s has a NUL byte or invalid UTF-8", name))
		}
	}
	return errors.Join(errs...)
}

// Nullable makes every driver store a nil slice as NULL and an empty slice as an empty value.
func Nullable(b []byte) any {
	if b == nil {
		return nil
	}
	return b
}
