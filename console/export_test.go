package console

import (
	"maps"
	"net/http"
	"slices"
)

// ShellWord is shellWord.
var ShellWord = shellWord

// Routes returns the names of all routes.
func Routes(h http.Handler) []string { return slices.Sorted(maps.Keys(h.(*console).routes)) }

// Forget drops the shared readings.
func Forget(h http.Handler) { h.(*console).cache.forget() }
