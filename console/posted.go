package console

import (
	"maps"
	"net/http"
	"net/url"
	"strings"
)

// This file keeps payloads and searched texts out of addresses. assets/history.js is its part in the browser.

// Sent returns the posted form, which the browser posts again after Back or Reload. It lacks the confirmation, so that neither repeats a change.
func (p *page) Sent() string {
	form := maps.Clone(p.posted)
	form.Del("confirm")
	form.Del("previewed")
	return form.Encode()
}

// withdrawIfEdited turns a confirmation into a request for a preview if the operator has edited a field after the last one. The form
// that confirms has each field twice: first as it was previewed, and then as the page shows it.
func (p *page) withdrawIfEdited() {
	edited := false
	for name, values := range p.posted {
		if len(values) == 2 {
			edited, p.posted[name] = edited || values[0] != values[1], values[1:]
		}
	}
	switch {
	case p.posted.Has("again"):
		p.posted.Del("again")
		p.posted.Del("confirm")
	case edited && p.posted.Has("confirm"):
		p.posted.Del("confirm")
		p.status, p.Problem = http.StatusConflict, "Nothing was changed, because you have edited the form after its preview. Check this preview, and confirm it."
	}
}

// offer is a link that continues a search.
type offer struct{ Label, Link string }

// Fields returns the link's query. The page of a posted search offers it as a form.
func (o offer) Fields() (url.Values, error) {
	_, query, _ := strings.Cut(o.Link, "?")
	return url.ParseQuery(query)
}
