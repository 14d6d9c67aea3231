package command

import (
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/jedib0t/go-pretty/v6/text"
	"golang.org/x/term"
)

// Widths in terminal columns.
const (
	unlimited    = 0
	defaultWidth = 80
	proseWidth   = 28 // narrower sentences are hard to read, so the table is stacked instead
	wordWidth    = 44 // longer words may be broken; a UUID or a time is shorter
	cellPadding  = 2
)

// widthOf returns the width of a terminal. Pipes and files are unlimited, so that grep finds whole lines.
func widthOf(w io.Writer) int {
	file, ok := w.(*os.File)
	if !ok || !terminal(w) {
		return unlimited
	}
	if width, _, err := term.GetSize(int(file.Fd())); err == nil && width > 0 {
		return width
	}
	return defaultWidth
}

// fittedTable is a table that fits a width without cutting any text. It wraps its cells, and stacks them if wrapping is not enough.
// Its caption has lines of its own below the table, which makes it the place for remedies.
type fittedTable struct {
	table.Writer

	width          int
	header, footer []string
	rows           [][]string
	caption        string
}

func newTable(width int) *fittedTable {
	t := table.NewWriter()
	style := table.StyleLight
	style.Format.Header = text.FormatDefault
	style.Format.Footer = text.FormatDefault
	style.Options.DrawBorder = false
	style.Options.SeparateColumns = false
	t.SetStyle(style)
	t.SuppressTrailingSpaces()
	return &fittedTable{Writer: t, width: width}
}

// KeepLines lets the rows of a table exceed the terminal's width, so that a person can copy each as one line.
func KeepLines(t table.Writer) {
	if fitted, ok := t.(*fittedTable); ok {
		fitted.width = unlimited
	}
}

func (t *fittedTable) AppendHeader(row table.Row, configs ...table.RowConfig) {
	row, t.header = escaped(row)
	t.Writer.AppendHeader(row, configs...)
}

func (t *fittedTable) AppendFooter(row table.Row, configs ...table.RowConfig) {
	row, cells := escaped(row)
	t.footer = append(t.footer, cells...)
	t.Writer.AppendFooter(row, configs...)
}

func (t *fittedTable) AppendRow(row table.Row, configs ...table.RowConfig) {
	row, cells := escaped(row)
	t.rows = append(t.rows, cells)
	t.Writer.AppendRow(row, configs...)
}

func (t *fittedTable) AppendRows(rows []table.Row, configs ...table.RowConfig) {
	for _, row := range rows {
		t.AppendRow(row, configs...)
	}
}

// SetCaption adds a line to the caption.
func (t *fittedTable) SetCaption(format string, args ...any) {
	t.caption += "\n" + Printable(fmt.Sprintf(format, args...))
}

// escaped makes the cells printable before they are measured. Numbers stay numbers, which the table aligns to the right.
func escaped(row table.Row) (table.Row, []string) {
	row, cells := slices.Clone(row), make([]string, len(row))
	for n, cell := range row {
		raw := fmt.Sprint(cell)
		if _, own := cell.(Painted); own {
			cells[n] = raw
		} else if cells[n] = Printable(raw); cells[n] != raw {
			row[n] = cells[n]
		}
	}
	return row, cells
}

func (t *fittedTable) Render() string {
	body := t.Writer.Render()
	if t.width != unlimited && text.LongestLineLen(body) > t.width {
		t.ResetFooters()
		if columns, fit := t.columns(); fit {
			t.SetColumnConfigs(columns)
			body = t.Writer.Render()
		} else {
			body = t.stacked()
		}
		body += "\n\n" + wrap(joinCells(t.footer), t.width)
	}
	return strings.Trim(strings.TrimRight(body, "\n")+"\n"+wrap(t.caption, t.width), "\n")
}

// columns gives each column the least width that it needs, and then shares the remaining width.
func (t *fittedTable) columns() (columns []table.ColumnConfig, fit bool) {
	var whole []int
	for r, row := range append([][]string{t.header}, t.rows...) {
		for n, cell := range row {
			if n == len(columns) {
				columns, whole = append(columns, table.ColumnConfig{Number: n + 1, WidthMaxEnforcer: wrap}), append(whole, 0)
			}
			length := text.LongestLineLen(cell)
			least := min(text.LongestLineLen(strings.ReplaceAll(cell, " ", "\n")), wordWidth)
			if r > 0 {
				least = max(least, min(length, proseWidth))
			}
			whole[n], columns[n].WidthMax = max(whole[n], length), max(columns[n].WidthMax, least)
		}
	}
	spare := t.width
	for _, column := range columns {
		spare -= column.WidthMax + cellPadding
	}
	for range t.width {
		for n := range columns {
			if spare > 0 && columns[n].WidthMax < whole[n] {
				columns[n].WidthMax++
				spare--
			}
		}
	}
	return columns, spare >= 0
}

// stacked gives each cell a line, next to the name of its column. Without a header, each row is one wrapped line.
func (t *fittedTable) stacked() string {
	names := text.LongestLineLen(strings.Join(t.header, "\n"))
	var b strings.Builder
	for _, row := range t.rows {
		if len(row) > len(t.header) {
			b.WriteString(hang(text.Pad(row[0]+"  ", min(proseWidth, t.width/3), ' '), joinCells(row[1:]), t.width) + "\n")
			continue
		}
		for n, cell := range row {
			if cell != "" {
				b.WriteString(hang(text.Pad(t.header[n], names+cellPadding, ' '), cell, t.width) + "\n")
			}
		}
		b.WriteString("\n")
	}
	return strings.TrimRight(b.String(), "\n")
}

func joinCells(cells []string) string {
	return strings.Join(slices.DeleteFunc(slices.Clone(cells), func(cell string) bool { return cell == "" }), ", ")
}

// hang wraps s to the right of a label, or below a label that leaves too little room.
func hang(label, s string, width int) string {
	indent := text.LongestLineLen(label)
	if width == unlimited {
		return label + s
	}
	if width-indent < min(proseWidth, text.LongestLineLen(s)) {
		label, indent = wrap(strings.TrimRight(label, " "), width)+"\n  ", 2
	}
	return label + strings.ReplaceAll(wrap(s, max(1, width-indent)), "\n", "\n"+strings.Repeat(" ", indent))
}

// wrap breaks long lines at spaces, and inside a word that is longer than a line. It keeps line ends and repeated spaces, which
// text.WrapSoft would remove from a payload.
func wrap(s string, width int) string {
	if width == unlimited {
		return s
	}
	var lines []string
	for line := range strings.SplitSeq(s, "\n") {
		for n, word := range strings.Split(line, " ") {
			if last := len(lines) - 1; n > 0 && text.LongestLineLen(lines[last]+" "+word) <= width {
				lines[last] += " " + word
			} else {
				lines = append(lines, pieces(word, width)...)
			}
		}
	}
	return strings.Join(lines, "\n")
}

// ownColour matches the escape sequences of Paint.
var ownColour = regexp.MustCompile(`\x1b\[\d+m`)

// pieces breaks a word into lines. A broken word loses its colour, because a break could split the escape sequence.
func pieces(word string, width int) (lines []string) {
	if text.LongestLineLen(word) <= width {
		return []string{word}
	}
	word = ownColour.ReplaceAllString(word, "")
	start, used := 0, 0
	for at, r := range word {
		if used += text.RuneWidth(r); used > width && at > start {
			lines, start, used = append(lines, word[start:at]), at, text.RuneWidth(r)
		}
	}
	return append(lines, word[start:])
}
