package testkit

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/ThreeDotsLabs/watermill"
)

// Log is a logger that keeps its lines, and those of the loggers that With returns. Its zero value is ready, and it is safe for
// concurrent use.
type Log struct {
	Verbose bool // keep the levels Debug and Trace too

	root   *Log // nil unless With made this logger
	fields watermill.LogFields
	mutex  sync.Mutex
	lines  []Line
}

// Line is one line of a Log.
type Line struct {
	Level  watermill.LogLevel
	Text   string // "message", or "message: error"
	Fields watermill.LogFields
}

// Lines returns the lines whose text matches a regular expression.
func (l *Log) Lines(pattern string) []Line {
	wanted := regexp.MustCompile(pattern)
	l.mutex.Lock()
	defer l.mutex.Unlock()
	return slices.DeleteFunc(slices.Clone(l.lines), func(line Line) bool { return !wanted.MatchString(line.Text) })
}

// Texts returns the texts that match a regular expression.
func (l *Log) Texts(pattern string) (texts []string) {
	for _, line := range l.Lines(pattern) {
		texts = append(texts, line.Text)
	}
	return texts
}

// Errors works like Texts, for the level Error alone.
func (l *Log) Errors(pattern string) (texts []string) {
	for _, line := range l.Lines(pattern) {
		if line.Level == watermill.ErrorLogLevel {
			texts = append(texts, line.Text)
		}
	}
	return texts
}

// Matching prints each line with its fields, and returns those for which match is true.
func (l *Log) Matching(match func(line string) bool) (printed []string) {
	for _, line := range l.Lines("") {
		if text := fmt.Sprint(line.Text, " ", line.Fields); match(text) {
			printed = append(printed, text)
		}
	}
	return printed
}

// String prints all lines with their fields.
func (l *Log) String() string {
	return strings.Join(l.Matching(func(string) bool { return true }), "\n")
}

// Error keeps a line.
func (l *Log) Error(text string, err error, fields watermill.LogFields) {
	l.add(watermill.ErrorLogLevel, fmt.Sprint(text, ": ", err), fields)
}

// Info keeps a line.
func (l *Log) Info(text string, fields watermill.LogFields) {
	l.add(watermill.InfoLogLevel, text, fields)
}

// Debug keeps a line if the log is verbose.
func (l *Log) Debug(text string, fields watermill.LogFields) {
	l.add(watermill.DebugLogLevel, text, fields)
}

// Trace keeps a line if the log is verbose.
func (l *Log) Trace(text string, fields watermill.LogFields) {
	l.add(watermill.TraceLogLevel, text, fields)
}

// With returns a logger that writes to the same log, with more fields.
func (l *Log) With(fields watermill.LogFields) watermill.LoggerAdapter {
	return &Log{root: cmp.Or(l.root, l), fields: l.fields.Add(fields)}
}

func (l *Log) add(level watermill.LogLevel, text string, fields watermill.LogFields) {
	root := cmp.Or(l.root, l)
	if level < watermill.InfoLogLevel && !root.Verbose {
		return
	}
	root.mutex.Lock()
	defer root.mutex.Unlock()
	root.lines = append(root.lines, Line{level, text, l.fields.Add(fields)})
}
