//go:build gate

package otel_test

import (
	"fmt"
	"html"
	"slices"
	"strings"
	"time"
)

// row is a span at its place in the tree.
type row struct {
	span
	depth int
}

func tree(spans []span, parent string, depth int) (rows []row) {
	for _, s := range spans {
		if s.Parent == parent {
			rows = append(append(rows, row{s, depth}), tree(spans, s.ID, depth+1)...)
		}
	}
	return rows
}

// remark sums up the attributes and links. It omits the usual link to the span that created the event.
func (r row) remark(rows []row) string {
	var parts []string
	add := func(applies bool, part string) {
		if applies {
			parts = append(parts, part)
		}
	}
	add(r.Attributes["millrace.source"] == "replay", "replay")
	add(r.Attributes["millrace.corrects_event_id"] != "", "correction")
	add(r.Kind == "client", "offset "+r.Attributes["messaging.kafka.offset"])
	add(r.Killed, "then the relay is killed")
	add(r.outcome() != "", r.outcome())
	add(r.Failed, r.Attributes["error.type"]+" error")
	for i, other := range rows {
		add(slices.Contains(r.Links, other.ID) && other.Kind != "producer", fmt.Sprint("links to ", i+1))
	}
	return strings.Join(parts, ", ")
}

// draw returns the rows as a time line in SVG.
func draw(rows []row) (svg []byte) {
	const width, top, line, remarks, left, right = 960, 64, 22, 290, 530, 900
	add := func(format string, args ...any) { svg = fmt.Appendf(svg, format+"\n", args...) }
	start, bottom := rows[0].Start, top+line*len(rows)
	total := slices.MaxFunc(rows, func(a, b row) int { return a.End.Compare(b.End) }).End.Sub(start)
	x := func(at time.Time) int { return left + int((right-left)*at.Sub(start)/total) }

	add(`<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" viewBox="0 0 %[1]d %[2]d" font-family="Helvetica, Arial, sans-serif" font-size="13" fill="#1f2328">`, width, bottom+10)
	add(`<rect width="100%%" height="100%%" fill="#fff"/>`)
	add(`<text x="12" y="26"><tspan font-size="16" font-weight="bold">One order, %d spans</tspan><tspan dx="12" fill="#59636e">trace %s</tspan></text>`, len(rows), rows[0].Trace)
	for i := 0; i < len(rows); i += 2 {
		add(`<rect y="%d" width="100%%" height="%d" fill="#f6f8fa"/>`, top+i*line, line)
	}
	for at := time.Duration(0); at < total; at += max(total/4, 100*time.Millisecond).Round(100 * time.Millisecond) {
		add(`<path d="M%d %dV%d" stroke="#d1d9e0"/><text x="%[1]d" y="%[2]d" dy="-6" text-anchor="middle" fill="#59636e">%.1[4]f s</text>`, x(start.Add(at)), top, bottom, at.Seconds())
	}
	for i, r := range rows {
		colour := "#0969da"
		switch {
		case r.Failed:
			colour = "#cf222e"
		case r.Kind == "client":
			colour = "#8250df"
		case r.outcome() == "applied", r.outcome() == "committed":
			colour = "#1a7f37"
		}
		y, length := top+i*line+15, max(x(r.End)-x(r.Start), 3)
		add(`<text x="28" y="%d" text-anchor="end" fill="#59636e">%d</text><text x="%d" y="%[1]d">%[4]s</text>`, y, i+1, 40+13*r.depth, html.EscapeString(r.Name))
		add(`<text x="%d" y="%d" fill="%s">%s</text>`, remarks, y, colour, html.EscapeString(r.remark(rows)))
		add(`<rect x="%d" y="%d" width="%d" height="12" rx="1" fill="%s"/>`, x(r.Start), y-10, length, colour)
		add(`<text x="%d" y="%d" font-size="11" fill="#59636e">%.1f ms</text>`, x(r.Start)+length+5, y, r.End.Sub(r.Start).Seconds()*1000)
	}
	add(`</svg>`)
	return svg
}
