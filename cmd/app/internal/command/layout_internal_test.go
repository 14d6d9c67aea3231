package command

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/jedib0t/go-pretty/v6/text"
	"github.com/stretchr/testify/require"
)

func TestATableFitsItsWidthAndLosesNoText(t *testing.T) {
	const id = "0194f1c2-7b1e-7000-8000-0123456789ab"
	for _, cell := range []string{strings.Repeat("xxx ", 40) + "x", strings.Repeat("x", 200), strings.Repeat("漢x\a", 30), "x\nx"} {
		for _, width := range []int{unlimited, 20, 60, 80, 120} {
			for _, header := range []bool{true, false} {
				fitted := newTable(width)
				if header {
					fitted.AppendHeader(table.Row{"event_id", "attempts", "last error"})
				}
				fitted.AppendRow(table.Row{id, 4, cell})
				fitted.AppendFooter(table.Row{cell})
				fitted.SetCaption("%s", cell)
				out := fitted.Render()
				require.Equal(t, 3*strings.Count(cell, "x"), strings.Count(out, "x"), out)
				if width == unlimited {
					require.Contains(t, out, Printable(cell))
					continue
				}
				require.LessOrEqual(t, text.LongestLineLen(out), width, out)
				require.Equal(t, width > len(id), strings.Contains(out, id), "an id can be copied:\n%s", out)
			}
		}
	}
}

func TestLongWorkShowsProgressAndShortWorkDoesNot(t *testing.T) {
	for _, c := range []struct {
		width int
		work  time.Duration
		want  string
	}{
		{unlimited, 9 * time.Second, ""},
		{unlimited, 25 * time.Second, "rows: 3 of 7 (10s)\nrows: 3 of 7 (20s)\n"},
		{80, time.Second, ""},
		{80, 2100 * time.Millisecond, fmt.Sprintf("\rrows: 3 of 7 (2s)\r%17s\r", "")},
	} {
		synctest.Test(t, func(t *testing.T) {
			var out strings.Builder
			p := &Progress{w: &out, width: c.width}
			p.At("rows", 3, 7)
			<-time.After(c.work)
			p.Finish()
			require.Equal(t, c.want, out.String())
		})
	}
}

func TestANarrowTerminalWrapsAMessageButNoStatement(t *testing.T) {
	const statement = "select 'a group with a long name'"
	var said, verbatim strings.Builder
	(&Progress{w: &said, width: 20}).Say(statement)
	(&Progress{w: &verbatim, width: 20}).Verbatim(statement)
	require.NotContains(t, said.String(), statement)
	require.Equal(t, statement+"\n", verbatim.String())
}
