package top

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/jedib0t/go-pretty/v6/text"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/internal/format/prose"
)

// page is the room for an overview. The zero value cuts nothing, for pipes and files.
type page struct {
	width, height int
	colour        bool
}

// Select Graphic Rendition parameters.
const (
	plain = ""
	bold  = "1"
	red   = "31"
	green = "32"
)

const (
	stageRow    = "%-17s%-3s%-18s%-3s%-17s%-3s%s"
	consumerRow = "%s%10s%8s%8s%8s%8s%8s"

	// These are the columns that a name or a problem leaves to the rest of its line.
	figuresWidth = 50
	commandWidth = 29

	countLimit = 100_000 // the collectors stop counting here
)

// lines lays the overview out. Its own text is ASCII, so it needs no locale.
func (o overview) lines(p page) (lines []string) {
	add := func(style, format string, args ...any) {
		// The last column stays free, because clearing the rest of a full line would erase its last character.
		line := strings.TrimRight(p.fit(fmt.Sprintf(format, args...), p.width-1), " ")
		if p.colour && style != plain {
			line = "\x1b[" + style + "m" + line + "\x1b[0m"
		}
		lines = append(lines, line)
	}
	width, keys := 79, ""
	if p.width > 0 {
		width, keys = min(p.width-1, 119), "   q quits"
	}
	handled := o.sum(func(c consumer) *float64 { return c.HandledPerSecond })
	lag := o.sum(func(c consumer) *float64 { return c.Lag })
	dead := o.sum(func(c consumer) *float64 { return c.Dead })
	add(plain, "millrace top   %s UTC   schema %s%s", o.Time.Format(time.TimeOnly), o.Schema, keys)
	add(plain, "")
	broker := "KAFKA"
	if o.alone {
		broker = "LOG"
	}
	add(bold, stageRow, "OUTBOX", "->", "RELAY", "->", broker, "->", "CONSUMERS")
	add(plain, stageRow, rate(o.WrittenPerSecond)+" written/s", "", rate(o.SentPerSecond)+" sent/s", "", number(lag)+" lag", "", rate(handled)+" handled/s")
	add(plain, stageRow, limited(o.Pending)+" pending", "", number(o.Relays)+" running", "", "", "", limited(dead)+" dead")
	add(plain, "%s oldest", age(o.OldestPendingMS))
	add(plain, "%s scheduled, %s retrying, %s blocked, %s quarantined",
		number(o.Parked["scheduled"]), number(o.Parked["retrying"]), number(o.Parked["blocked"]), number(o.Parked["quarantined"]))
	add(plain, "")

	problems, consumers := len(o.Problems), len(o.Consumers)
	if p.height > 0 {
		room := p.height - len(lines) - 2 // for the table's header and an empty line
		forProblems := max(1, min(problems, max(room/2, room-consumers)))
		problems, consumers = fitting(problems, forProblems), fitting(consumers, room-forProblems)
	}
	names := max(8, width-figuresWidth)
	if len(o.Consumers) == 0 && o.databaseErr == nil {
		add(plain, "No consumer has handled an event in this database.")
	} else {
		add(bold, consumerRow, p.fit("CONSUMER", names), "HANDLED/S", "LAG", "OLDEST", "PARKED", "BLOCKED", "DEAD")
	}
	for _, c := range o.Consumers[:consumers] {
		add(plain, consumerRow, p.fit(printable(c.Name), names),
			rate(c.HandledPerSecond), number(c.Lag), age(c.LongestWaitMS), limited(c.Parked), limited(c.Blocked), limited(c.Dead))
	}
	if rest := len(o.Consumers) - consumers; rest > 0 {
		add(plain, "%d more consumers: millrace top --once", rest)
	}
	add(plain, "")
	for _, problem := range o.Problems[:problems] {
		add(red, "! %s  %s", p.fitCause(printable(problem.Text), max(8, width-commandWidth)), problem.Command)
	}
	if rest := len(o.Problems) - problems; rest > 0 {
		add(red, "%d more problems: millrace top --once", rest)
	} else if problems == 0 {
		add(green, "No problem found.")
	}
	if p.height > 0 {
		return lines[:min(len(lines), p.height)]
	}
	return lines
}

// fitting returns how many of n rows to show. If not all fit, one line of the room says so.
func fitting(n, room int) int {
	if n <= room {
		return n
	}
	return max(0, room-1)
}

// fit pads s to the columns. On a screen, it also cuts s and marks the cut.
func (p page) fit(s string, columns int) string {
	if p.width > 0 && text.StringWidth(s) > columns {
		used := 0
		for at, r := range s {
			if used += text.RuneWidth(r); used >= columns {
				s = s[:at] + "~"
				break
			}
		}
	}
	return text.Pad(s, columns, ' ')
}

// fitCause is like fit, but first cuts the middle of a chain of errors, because the cause is at its end.
func (p page) fitCause(s string, columns int) string {
	parts := strings.Split(s, ": ")
	for n := 2; n < len(parts) && p.width > 0 && text.StringWidth(s) > columns; n++ {
		s = parts[0] + ": ~" + strings.Join(parts[n:], ": ")
	}
	return p.fit(s, columns)
}

// printable also escapes the line ends that command.Printable keeps.
func printable(s string) string {
	return command.Printable(strings.ReplaceAll(s, "\n", `\n`))
}

func number(figure *float64) string {
	switch {
	case figure == nil:
		return "?"
	case *figure >= 1e9:
		return fmt.Sprintf("%.1fG", *figure/1e9)
	case *figure >= 1e6:
		return fmt.Sprintf("%.1fM", *figure/1e6)
	}
	return strconv.FormatFloat(*figure, 'f', 0, 64)
}

func limited(count *float64) string {
	if count != nil && *count >= countLimit {
		return number(count) + "+"
	}
	return number(count)
}

func rate(perSecond *float64) string {
	if positive(perSecond) && *perSecond < 10 {
		return strconv.FormatFloat(*perSecond, 'f', 1, 64)
	}
	return number(perSecond)
}

func age(milliseconds *int64) string {
	if milliseconds == nil {
		return "?"
	}
	return prose.Age(time.Duration(*milliseconds) * time.Millisecond)
}
