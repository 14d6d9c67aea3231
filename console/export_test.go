package console

import (
	"maps"
	"net/http"
	"slices"

	"github.com/millrace-go/millrace/internal/format/suggest"
)

// ShellWord is suggest.ShellWord.
var ShellWord = suggest.ShellWord

// Routes returns the names of all routes.
func Routes(h http.Handler) []string { return slices.Sorted(maps.Keys(h.(*console).routes)) }

// Forget drops the shared readings.
func Forget(h http.Handler) { h.(*console).cache.forget() }
