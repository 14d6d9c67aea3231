// Package usertext reads values and text as people type and save them. Flags, the environment and all files of the millrace command
// share it, so a spelling means the same everywhere.
//
//	age, err := usertext.Duration("2 weeks")
//
// A spelling with two possible meanings is refused. Errors give an example and leave the value out, because it may be a secret.
package usertext

import (
	"errors"
	"math/big"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// maxValue bounds the text of a number, so that exact arithmetic on it stays cheap.
const maxValue = 100

var (
	decimal  = regexp.MustCompile(`^[+-]?\d+(\.\d*)?([eE][+-]?\d{1,2})?$`)
	prefixed = regexp.MustCompile(`^[+-]?0[xXoObB]`)
	// In many countries "2.000" is two thousand.
	grouped = regexp.MustCompile(`^[+-]?[1-9]\d{0,2}\.\d{3}$`)
	amount  = regexp.MustCompile(`^(\d+(?:\.\d+)?)[\s\p{Zs}]*(\pL+)(?:, )?[\s\p{Zs}]*`)

	errWhole    = errors.New("write a whole number without separators, such as 1500")
	errSize     = errors.New("write a size such as 1048576, 1MiB (1048576 bytes) or 1MB (1000000 bytes)")
	errDuration = errors.New(`write a duration with its unit, such as 500ms, 10s, 5min, 336h, 14d or "2 weeks"`)
	errTime     = errors.New(`write a date such as 2030-01-31, or a time with its zone such as "2030-01-31 12:00 +01:00"`)
)

// Whole reads a whole number. Leading zeros do not make it octal, and 1.0 is 1.
func Whole(text string) (int64, error) {
	text = strings.ReplaceAll(strings.TrimSpace(text), "_", "")
	base := 10
	if prefixed.MatchString(text) {
		base = 0
	}
	if n, err := strconv.ParseInt(text, base, 64); err == nil {
		return n, nil
	}
	if n, ok := times(text, 1); ok {
		return n, nil
	}
	return 0, errWhole
}

// times multiplies a decimal number exactly. It reports whether the product is whole and fits.
func times(number string, unit int64) (int64, bool) {
	if len(number) > maxValue || !decimal.MatchString(number) || grouped.MatchString(number) {
		return 0, false
	}
	r, ok := new(big.Rat).SetString(number) // length and exponent are bounded above
	if !ok {
		return 0, false
	}
	r.Mul(r, big.NewRat(unit, 1))
	return r.Num().Int64(), r.IsInt() && r.Num().IsInt64()
}

// Number reads a decimal number or a percentage: 99.9% is 0.999.
func Number(text string) (float64, error) {
	text = strings.TrimSpace(text)
	if percent, is := strings.CutSuffix(text, "%"); is {
		text = strings.TrimSpace(percent) + "e-2"
	}
	n, err := strconv.ParseFloat(text, 64)
	if err != nil {
		return 0, errors.New("write a number with a decimal point, such as 0.999 or 99.9%")
	}
	return n, nil
}

var sizeUnits = map[string]int64{
	"b": 1, "byte": 1, "bytes": 1, "kb": 1e3, "mb": 1e6, "gb": 1e9,
	"kib": 1 << 10, "mib": 1 << 20, "gib": 1 << 30, "ki": 1 << 10, "mi": 1 << 20, "gi": 1 << 30,
}

// Size reads a number of bytes. 1MB is 1,000,000 bytes and 1MiB is 1,048,576 bytes.
func Size(text string) (int64, error) {
	if n, err := Whole(text); err == nil {
		return n, nil
	}
	text = Word(text)
	if m := amount.FindStringSubmatch(text); m != nil && m[0] == text && sizeUnits[m[2]] != 0 {
		if n, ok := times(m[1], sizeUnits[m[2]]); ok {
			return n, nil
		}
	}
	return 0, errSize
}

// Duration reads Go's durations, and units up to years as letters or words. A day has 24 hours and a year has 365 days.
// Months are refused because their length varies.
func Duration(text string) (time.Duration, error) {
	text = strings.TrimSpace(text)
	if d, err := time.ParseDuration(text); err == nil {
		return d, nil
	}
	var sum time.Duration
	for {
		m := amount.FindStringSubmatch(text)
		if m == nil || m[2] == "M" { // M may be minutes or months
			return 0, errDuration
		}
		unit := durationUnit(Word(m[2]))
		n, ok := times(m[1], int64(unit))
		if sum += time.Duration(n); !ok || unit == 0 || sum < 0 {
			return 0, errDuration
		}
		if text = text[len(m[0]):]; text == "" {
			return sum, nil
		}
	}
}

func durationUnit(name string) time.Duration {
	switch name {
	case "ms", "msec", "millisecond", "milliseconds":
		return time.Millisecond
	case "s", "sec", "secs", "second", "seconds":
		return time.Second
	case "m", "min", "mins", "minute", "minutes":
		return time.Minute
	case "h", "hr", "hrs", "hour", "hours":
		return time.Hour
	case "d", "day", "days":
		return 24 * time.Hour
	case "w", "week", "weeks":
		return 7 * 24 * time.Hour
	case "y", "year", "years":
		return 365 * 24 * time.Hour
	}
	return 0
}

var (
	// Dates such as 01/02/2030 are missing on purpose: countries disagree on which part is the month.
	dateLayouts = []string{"2006-1-2", "2006/1/2", "2.1.2006", "2 Jan 2006", "2 January 2006", "Jan 2, 2006", "January 2, 2006", "Mon, 2 Jan 2006"}
	// Abbreviations such as CST are missing too: several zones share them.
	zoneLayouts = []string{"Z07:00", "Z0700", "Z07", "UTC", "GMT", "+0000 UTC"}
)

// Time reads a date, or a date and time with a zone. A date alone is midnight UTC. The zone is Z, UTC, an offset, or a name such
// as Europe/Berlin.
func Time(text string) (time.Time, error) {
	text = strings.Join(strings.Fields(text), " ")
	if len(text) > maxValue {
		return time.Time{}, errTime
	}
	location, zones := time.UTC, zoneLayouts
	if i := strings.LastIndexByte(text, ' '); i > 0 && strings.Contains(text[i:], "/") {
		named, err := time.LoadLocation(text[i+1:])
		if err != nil {
			return time.Time{}, errTime
		}
		text, location, zones = text[:i], named, []string{""}
	}
	text = strings.ToUpper(text)
	clocks := []string{""}
	for _, clock := range []string{"T15:04:05", " 15:04:05", "T15:04", " 15:04", " 3:04 PM", " 3:04:05 PM"} {
		for _, zone := range zones {
			clocks = append(clocks, clock+zone, clock+" "+zone)
		}
	}
	for _, date := range dateLayouts {
		for _, clock := range clocks {
			if at, err := time.Parse(date+clock, text); err == nil {
				return inZone(at, location)
			}
		}
	}
	return time.Time{}, errTime
}

// inZone places a clock reading in a named zone. It refuses a reading that a change of the clocks skips or repeats.
func inZone(clock time.Time, zone *time.Location) (time.Time, error) {
	if zone == time.UTC {
		return clock, nil
	}
	at := time.Date(clock.Year(), clock.Month(), clock.Day(), clock.Hour(), clock.Minute(), clock.Second(), clock.Nanosecond(), zone)
	shows := func(d time.Duration) bool { return at.Add(d).Format(time.DateTime) == clock.Format(time.DateTime) }
	if !shows(0) || shows(time.Hour) || shows(-time.Hour) {
		return time.Time{}, errors.New("the clocks change at that time: write the zone as an offset, such as +01:00")
	}
	return at, nil
}

// Moment reads a Time, or a Duration before now, such as "2h" or "3 days ago".
func Moment(text string, now time.Time) (time.Time, error) {
	if Word(text) == "now" {
		return now, nil
	}
	if ago, err := Duration(strings.TrimSuffix(strings.TrimSpace(text), " ago")); err == nil && ago >= 0 {
		return now.Add(-ago), nil
	}
	return Time(text)
}

// Bool reads true and false, yes and no, on and off, 1 and 0, in any case.
func Bool(text string) (bool, error) {
	switch Word(text) {
	case "true", "t", "yes", "y", "on", "1":
		return true, nil
	case "false", "f", "no", "n", "off", "0":
		return false, nil
	}
	return false, errors.New("write true or false")
}

// List splits names that cannot contain a comma, a semicolon or a space at any of these.
func List(text string) []string {
	return append([]string(nil), strings.Fields(strings.NewReplacer(",", " ", ";", " ").Replace(text))...)
}

// Word returns a keyword in lower case and without outer spaces. Never use it for ids or topics, which compare byte for byte.
func Word(text string) string { return strings.ToLower(strings.TrimSpace(text)) }

// Name returns the name of a setting as a Word, with underscores for hyphens.
func Name(text string) string { return strings.ReplaceAll(Word(text), "-", "_") }

// maxEcho is the longest input that a message repeats whole. It exceeds every name and id, and a usual path.
const maxEcho = 500

// Shorten cuts each oversize input that a message repeats, whether plainly or in quotes. The rest of the message stays.
func Shorten(message string, inputs []string) string {
	for _, input := range inputs {
		if input = strings.TrimSpace(input); len(input) > maxEcho {
			quoted, short := strconv.Quote(input), Quote(input)
			message = strings.ReplaceAll(message, quoted[1:len(quoted)-1], short[1:len(short)-1])
			message = strings.ReplaceAll(message, input, short[1:len(short)-1])
		}
	}
	return message
}

// Quote quotes a value for a message, and shortens a long one.
func Quote(text string) string {
	if len(text) > maxValue {
		text = strings.ToValidUTF8(text[:maxValue], "") + "..."
	}
	return strconv.Quote(text)
}
