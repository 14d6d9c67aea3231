package handlers_test

import (
	"fmt"
	"strings"
	"testing"
	"time"
	_ "time/tzdata"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers/internal/timetable"
)

func TestInstants(t *testing.T) {
	const layout, berlin = "2006-01-02 15:04-0700", "Europe/Berlin"
	for name, c := range map[string]struct{ expression, zone, startAndInstants string }{
		"a skipped time comes an hour later":  {"30 2 * * *", berlin, "2027-03-27 12:00+0100, 2027-03-28 03:30+0200, 2027-03-29 02:30+0200"},
		"several skipped times come once":     {"0,30 2 * * *", berlin, "2027-03-27 12:00+0100, 2027-03-28 03:00+0200, 2027-03-29 02:00+0200"},
		"a moved time joins an existing one":  {"30 2,3 * * *", berlin, "2027-03-27 12:00+0100, 2027-03-28 03:30+0200, 2027-03-29 02:30+0200"},
		"a skipped midnight":                  {"@daily", "America/Havana", "2027-03-13 12:00-0500, 2027-03-14 01:00-0400, 2027-03-15 00:00-0400"},
		"a repeated time comes once":          {"30 2 * * *", berlin, "2027-10-30 12:00+0200, 2027-10-31 02:30+0200, 2027-11-01 02:30+0100"},
		"also after a start in the repeat":    {"30 2 * * *", berlin, "2027-10-31 02:10+0100, 2027-11-01 02:30+0100"},
		"the end of the repeat":               {"0 2,3 * * *", berlin, "2027-10-31 01:00+0200, 2027-10-31 02:00+0200, 2027-10-31 03:00+0100"},
		"a repeat of half an hour":            {"45 1 * * *", "Australia/Lord_Howe", "2027-04-04 00:00+1100, 2027-04-04 01:45+1100, 2027-04-05 01:45+1030"},
		"hourly keeps its pace in spring":     {"30 * * * *", berlin, "2027-03-28 01:00+0100, 2027-03-28 01:30+0100, 2027-03-28 03:30+0200, 2027-03-28 04:30+0200"},
		"hourly keeps its pace in autumn":     {"30 * * * *", berlin, "2027-10-31 02:00+0200, 2027-10-31 02:30+0200, 2027-10-31 02:30+0100, 2027-10-31 03:30+0100"},
		"either field of days may match":      {"0 0 1 * MON", "UTC", "2027-05-30 00:00+0000, 2027-05-31 00:00+0000, 2027-06-01 00:00+0000"},
		"the last day":                        {"0 0 L * *", "UTC", "2028-02-01 00:00+0000, 2028-02-29 00:00+0000, 2028-03-31 00:00+0000"},
		"a leap day after a year without one": {"0 0 29 2 *", "UTC", "2096-03-01 00:00+0000, 2104-02-29 00:00+0000"},
	} {
		table, err := timetable.Parse(c.expression, c.zone)
		require.NoError(t, err, name)
		times := strings.Split(c.startAndInstants, ", ")
		at, err := time.Parse(layout, times[0])
		require.NoError(t, err, name)
		for _, want := range times[1:] {
			at = table.Next(at.UTC())
			assert.Equal(t, want, at.Format(layout), name)
		}
	}
}

func TestRefusals(t *testing.T) {
	for _, c := range [][3]string{
		{"", "UTC", `cron expression ""`},
		{"0 0 3 * * *", "UTC", "use minute, hour, day"},
		{"61 * * * *", "Europe/Bonn", `time zone "Europe/Bonn"`},
		{"0 0 30 2 *", "UTC", "no date matches"},
		{"@every 1h", "UTC", "no times of day"},
		{"CRON_TZ=UTC 0 3 * * *", "UTC", "argument of its own"},
		{"@daily", "", "name one"},
		{"@daily", "Local", "name one"},
	} {
		_, err := timetable.Parse(c[0], c[1])
		assert.Contains(t, fmt.Sprint(err), c[2], c[0])
	}
}

func FuzzAnAcceptedExpressionAlwaysHasALaterInstant(f *testing.F) {
	f.Add("*/15 2 L * 1-5", uint32(1824940800))
	f.Add("0 0 */28 2 0", uint32(4000000000))
	f.Fuzz(func(t *testing.T, expression string, second uint32) {
		if table, err := timetable.Parse(expression, "Europe/Berlin"); err == nil {
			at := time.Unix(int64(second), 0)
			require.True(t, table.Next(at).After(at))
		}
	})
}
