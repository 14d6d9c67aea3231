package console

import (
	"maps"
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

// offer is a link that continues a search.
type offer struct{ Label, Link string }

// Fields returns the link's query. The page of a posted search offers it as a form.
func (o offer) Fields() (url.Values, error) {
	_, query, _ := strings.Cut(o.Link, "?")
	return url.ParseQuery(query)
}
