package trials

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/cmd/app/internal/trials/crash"
	"github.com/millrace-go/millrace/internal/tools/measure"
)

type labSumFlags struct {
	from     []string
	markdown string
}

func newLabSum(a *app) *cobra.Command {
	var f labSumFlags
	cmd := &cobra.Command{
		Use:   "report --from FILE...",
		Short: "Sum up recorded lab runs",
		Long: `Sums up the files of "lab --record" and "go run ./lab/planted -record": kills, violations and unreached points, by case
and action. If N kills caused no violation, fewer than 3 in N kills cause one, with 95 % confidence.

--markdown replaces the text between <!-- lab: begin --> and <!-- lab: end --> in a file.

Exit code 3: a case failed, or a planted bug was not caught.`,
		Example: "  millrace lab report --from docs/evidence/embedded.jsonl --from docs/evidence/kafka.jsonl\n" +
			"  millrace lab report --from lab.jsonl --markdown report.md",
		Args: command.NoArgs,
		RunE: a.Run(func(*cobra.Command, []string) error { return a.labSum(f) }),
	}
	cmd.Flags().StringSliceVar(&f.from, "from", nil, "files with a line of JSON for each case")
	cmd.Flags().StringVar(&f.markdown, "markdown", "", "file to write the tables into")
	command.OutputFlags(cmd)
	return cmd
}

func (a *app) labSum(f labSumFlags) error {
	if len(f.from) == 0 {
		return command.Usage(errors.New("--from is missing: give a file of lab --record"))
	}
	sum := newLabSums()
	for _, name := range f.from {
		if err := sum.read(name); err != nil {
			return command.Usage(err)
		}
	}
	sum.finish()
	if f.markdown != "" {
		if err := sum.write(f.markdown); err != nil {
			return command.Usage(err)
		}
	}
	if err := a.Document(sum, sum.show); err != nil {
		return err
	}
	if sum.Failed > 0 {
		return fmt.Errorf("lab report: %w", command.ErrTrouble)
	}
	return nil
}

// labSums holds the totals of the recorded runs. Scripts rely on the field names.
type labSums struct {
	labFigures // of everything; planted bugs that were not caught count as failed
	// Bound is the upper limit, at 95 % confidence, for the share of kills that break a guarantee. It is 0 if it is unknown.
	Bound    float64       `json:"bound"`
	Services []*labService `json:"services"`
	Points   []*labPoint   `json:"points"`
	Planted  []*labPlanted `json:"planted"`

	services map[[3]string]*labService
	points   map[[2]string]*labPoint
	planted  map[string]*labPlanted
}

// labService groups the runs of one commit on the same services.
type labService struct {
	Kafka    string    `json:"kafka"`
	Postgres string    `json:"postgres"`
	Commit   string    `json:"commit"`
	Seeds    []uint64  `json:"seeds"`
	From     time.Time `json:"from"`
	Until    time.Time `json:"until"`
	labFigures
}

// labPoint is a case with an action.
type labPoint struct {
	Case   string `json:"case"`
	Action string `json:"action"`
	labFigures
}

type labFigures struct {
	Cases      int `json:"cases"`
	Failed     int `json:"failed"`
	Kills      int `json:"kills"`
	Violations int `json:"violations"`
	NotReached int `json:"not_reached"`
}

// labPlanted says for each run of a planted bug how many faults it took to catch the bug.
type labPlanted struct {
	Bug       string   `json:"bug"`
	Scenarios []string `json:"scenarios"`
	Caught    []int    `json:"caught"`
	Missed    int      `json:"missed"`
	Median    float64  `json:"median"`
	Seeds     []uint64 `json:"seeds"`
}

func newLabSums() *labSums {
	return &labSums{
		Services: []*labService{}, Points: []*labPoint{}, Planted: []*labPlanted{},
		services: map[[3]string]*labService{}, points: map[[2]string]*labPoint{}, planted: map[string]*labPlanted{},
	}
}

func (s *labSums) read(name string) error {
	file, err := os.Open(name) //nolint:gosec // the operator names it
	if err != nil {
		return fmt.Errorf("--from: %w", err)
	}
	defer file.Close()
	lines := bufio.NewReader(file)
	for n := 1; ; n++ {
		raw, err := lines.ReadBytes('\n')
		if len(raw) > 0 {
			var line labLine
			if err := json.Unmarshal(raw, &line); err != nil {
				return fmt.Errorf("--from: %s:%d: %w", name, n, err)
			}
			if line.Case == "" && line.Bug == "" {
				return fmt.Errorf("--from: %s:%d was not written by lab --record", name, n)
			}
			s.add(line)
		}
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return fmt.Errorf("--from: %w", err)
		}
	}
}

// entry returns m[key], and creates it first if it is missing.
func entry[K comparable, V any](m map[K]*V, key K) *V {
	if m[key] == nil {
		m[key] = new(V)
	}
	return m[key]
}

func (s *labSums) add(l labLine) {
	if l.Bug != "" {
		p := entry(s.planted, l.Bug)
		p.Bug = l.Bug
		p.Scenarios, p.Seeds = with(p.Scenarios, l.Scenario), with(p.Seeds, l.Seed)
		if l.Caught {
			p.Caught = append(p.Caught, l.Faults)
		} else {
			p.Missed++
		}
		return
	}
	v := entry(s.services, [3]string{l.Kafka, l.Postgres, l.Commit})
	v.Kafka, v.Postgres, v.Commit, v.Seeds = l.Kafka, l.Postgres, l.Commit, with(v.Seeds, l.Seed)
	if v.Cases == 0 || l.At.Before(v.From) {
		v.From = l.At
	}
	if l.At.After(v.Until) {
		v.Until = l.At
	}
	v.labFigures.add(l)
	p := entry(s.points, [2]string{l.Case, l.Action})
	p.Case, p.Action = l.Case, l.Action
	p.labFigures.add(l)
}

func (f *labFigures) add(l labLine) {
	f.Cases++
	f.Kills += l.Kills
	f.Violations += len(l.Violations)
	if !l.Passed {
		f.Failed++
	}
	if l.Action != "" && !l.Reached {
		f.NotReached++
	}
}

// join adds the figures of o to f.
func (f *labFigures) join(o labFigures) {
	f.Cases, f.Failed, f.Kills = f.Cases+o.Cases, f.Failed+o.Failed, f.Kills+o.Kills
	f.Violations, f.NotReached = f.Violations+o.Violations, f.NotReached+o.NotReached
}

// finish computes the totals and sorts the lists.
func (s *labSums) finish() {
	for _, v := range s.services {
		s.join(v.labFigures)
	}
	if s.Kills > 0 && s.Violations == 0 {
		s.Bound = 3 / float64(s.Kills)
	}
	s.Services = slices.SortedFunc(maps.Values(s.services), func(a, b *labService) int { return a.From.Compare(b.From) })
	s.Points = slices.SortedFunc(maps.Values(s.points), func(a, b *labPoint) int {
		return cmp.Or(cmp.Compare(placeOf(a.Case), placeOf(b.Case)), cmp.Compare(a.Case, b.Case), cmp.Compare(a.Action, b.Action))
	})
	s.Planted = slices.SortedFunc(maps.Values(s.planted), func(a, b *labPlanted) int { return cmp.Compare(a.Bug, b.Bug) })
	for _, p := range s.Planted {
		s.Failed += p.Missed
		p.Median = measure.Median(p.Caught)
	}
}

// with adds an element to a sorted list, unless the list has it already.
func with[T cmp.Ordered](list []T, one T) []T {
	place, there := slices.BinarySearch(list, one)
	if there {
		return list
	}
	return slices.Insert(list, place, one)
}

// The lines between which the tables are written.
const (
	sumsBegin = "<!-- lab: begin -->"
	sumsEnd   = "<!-- lab: end -->"
)

// placeOf returns the index of a case in the lab's order. Unknown cases come last.
func placeOf(name string) int {
	if n := slices.Index(crash.Names(), name); n >= 0 {
		return n
	}
	return math.MaxInt
}

// show draws the tables below each other.
func (s *labSums) show(t table.Writer) {
	for n, section := range s.sections() {
		if n > 0 {
			t.AppendSeparator()
		}
		for row, cells := range section.rows {
			line := table.Row{}
			for _, cell := range cells {
				line = append(line, cell)
			}
			t.AppendRow(line)
			if row == 0 { // the heading
				t.AppendSeparator()
			}
		}
	}
	t.AppendSeparator()
	t.AppendRow(table.Row{"all", fmt.Sprintf("%d cases", s.Cases), fmt.Sprintf("%d kills", s.Kills),
		command.Verdict(s.Violations) + " violations", command.Verdict(s.Failed) + " failed", command.Verdict(s.NotReached) + " not reached"})
	t.AppendRow(table.Row{"", s.bound()})
}

// bound explains Bound in words.
func (s *labSums) bound() string {
	if s.Bound == 0 {
		return "No bound can be calculated."
	}
	return fmt.Sprintf("0 violations in %d kills: with 95 %% confidence, fewer than %.2f %% of kills violate anything (3/N).", s.Kills, math.Ceil(1e4*s.Bound)/100)
}

// section is a table with its header.
type section struct{ rows [][]string }

func (s *labSums) sections() []section {
	services := section{[][]string{{"kafka", "postgres", "commit", "seeds", "when", "cases", "kills", "violations", "not reached"}}}
	for _, v := range s.Services {
		services.rows = append(services.rows, append([]string{
			v.Kafka, v.Postgres, v.Commit[:min(12, len(v.Commit))], spaced(v.Seeds),
			v.From.Format("2006-01-02 15:04") + " - " + v.Until.Format("15:04") + " UTC",
		}, v.figures()...))
	}
	points := section{[][]string{append(append([]string{"case"}, s.actions()...), "cases", "kills", "violations", "not reached")}}
	for _, name := range s.names() {
		row, all := []string{name}, labFigures{}
		for _, action := range s.actions() {
			cell := ""
			for _, p := range s.Points {
				if p.Case == name && p.Action == action {
					cell = strconv.Itoa(p.Cases)
				}
			}
			row = append(row, cell)
		}
		for _, p := range s.Points {
			if p.Case == name {
				all.join(p.labFigures)
			}
		}
		points.rows = append(points.rows, append(row, all.figures()...))
	}
	planted := section{[][]string{{"planted bug", "found by", "seeds", "faults until it was caught", "median", "not caught"}}}
	for _, p := range s.Planted {
		planted.rows = append(planted.rows, []string{
			p.Bug, strings.Join(p.Scenarios, ", "), spaced(p.Seeds), spaced(p.Caught), strconv.FormatFloat(p.Median, 'g', -1, 64), strconv.Itoa(p.Missed),
		})
	}
	return slices.DeleteFunc([]section{services, points, planted}, func(s section) bool { return len(s.rows) == 1 })
}

// actions returns the actions that happened.
func (s *labSums) actions() (happened []string) {
	for _, a := range crash.Actions() {
		if slices.ContainsFunc(s.Points, func(p *labPoint) bool { return p.Action == string(a) }) {
			happened = append(happened, string(a))
		}
	}
	return happened
}

func (s *labSums) names() (names []string) {
	for _, p := range s.Points {
		names = append(names, p.Case)
	}
	return slices.Compact(names)
}

func (f labFigures) figures() []string {
	return []string{strconv.Itoa(f.Cases), strconv.Itoa(f.Kills), strconv.Itoa(f.Violations), strconv.Itoa(f.NotReached)}
}

func spaced[T any](list []T) string { return strings.Trim(fmt.Sprint(list), "[]") }

// write replaces the text between the two marker lines of a file with the tables.
func (s *labSums) write(name string) error {
	info, err := os.Stat(name)
	if err != nil {
		return fmt.Errorf("--markdown: %w", err)
	}
	content, err := os.ReadFile(name) //nolint:gosec // the operator names it
	if err != nil {
		return fmt.Errorf("--markdown: %w", err)
	}
	before, rest, begins := strings.Cut(string(content), sumsBegin)
	_, after, ends := strings.Cut(rest, sumsEnd)
	if !begins || !ends {
		return fmt.Errorf("--markdown: %s has no lines %s and %s", name, sumsBegin, sumsEnd)
	}
	var b strings.Builder
	b.WriteString(before + sumsBegin + "\n")
	for _, section := range s.sections() {
		for n, row := range section.rows {
			cells := make([]string, 0, len(row))
			for _, cell := range row {
				cells = append(cells, strings.ReplaceAll(cell, "|", `\|`))
			}
			b.WriteString("| " + strings.Join(cells, " | ") + " |\n")
			if n == 0 { // the heading
				b.WriteString("|" + strings.Repeat(" --- |", len(row)) + "\n")
			}
		}
		b.WriteString("\n")
	}
	b.WriteString(fmt.Sprintf("All: %d cases, %d kills, %d violations, %d points not reached. %s\n", s.Cases, s.Kills, s.Violations, s.NotReached, s.bound()))
	b.WriteString(sumsEnd + after)
	return os.WriteFile(name, []byte(b.String()), info.Mode().Perm())
}
