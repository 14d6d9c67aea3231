//go:build gate

package browser_test

import (
	"testing"

	"github.com/go-rod/rod/lib/input"
	"github.com/stretchr/testify/require"
)

func TestAPhoneFoldsTheFiltersAndShowsTheFirstFailure(t *testing.T) {
	t.Parallel()
	const height = 560 // what a small phone's browser leaves to the page
	s := newShop(t)
	shown := func(selector string) bool {
		return s.page.MustEval("s => document.querySelector(s).checkVisibility()", selector).Bool()
	}
	s.place("4711", "Euro")
	s.await(1, "millrace.inbox where state = 'dead'")
	s.page.MustSetViewport(375, height, 1, false)
	s.open("/operator/failures")
	s.see("td.wide", "unknown currency")
	require.Less(t, s.page.MustEval("() => document.querySelector('td.wide').getBoundingClientRect().bottom").Int(), height)
	require.False(t, shown("[name=error]"))

	s.focus(".filters summary")
	s.page.Keyboard.MustType(input.Enter)
	s.page.MustEval("() => document.activeElement.blur()") // an update then replaces the form
	s.place("4712", "Euro")
	s.see("td[data-label=Events]", "2")
	require.True(t, shown("[name=error]"), "an update leaves the filters open")
	s.fill("error", "currency")
	s.press(".filters button")
	s.see(".filters summary", "error contains currency")
	require.False(t, shown("[name=error]"))

	s.page.MustSetViewport(1280, 800, 1, false)
	require.True(t, shown("[name=error]"))
	require.False(t, shown(".filters summary"))
}
