package adopt

// A consumer whose handler keeps failing cannot finish its events before a rollback. This file has the statements with which an operator
// gives those events to the old code.

import (
	_ "embed"
	"slices"
	"strings"

	"github.com/lib/pq"
)

var (
	//go:embed sql/stranded.sql
	strandedSQL string
	//go:embed sql/copy_unfinished.sql
	copyUnfinishedSQL string
)

// unknownGroup is a reserved word, so the statement fails until the operator has replaced it.
const unknownGroup = "GROUP"

// stranded returns the query for a reader's events.
func (j *job) stranded(r reader) string {
	return strings.NewReplacer("{{consumer}}", pq.QuoteLiteral(r.consumer), "{{topic}}", pq.QuoteLiteral(r.topic), "{{cursor}}", r.cursor, "{{first}}", r.first).
		Replace(j.sql(inOneLine(strandedSQL)))
}

// wayToOldCode says how the old code gets a reader's events from the table unfinished. statement begins with a line break, and is empty
// if Millrace cannot write it for s. all are the groups of s, and unstarted those whose consumers have never started.
func (j *job) wayToOldCode(s source, r reader, all tableGroups, unstarted []string) (advice, statement string) {
	if !s.adopted() || s.kind != kindOffset || s.rules.PlainTopic != r.topic {
		return "Handle them by hand, and drop that table.", ""
	}
	advice = "Copy them to the old table with the second statement."
	var groups []string
	for _, name := range r.groupsAmong(all.names(), unstarted) {
		groups = append(groups, pq.QuoteLiteral(name))
	}
	if len(groups) == 0 {
		advice += " There, replace each " + unknownGroup + " with the quoted name of the group that needs them."
		groups = []string{unknownGroup}
	}
	locks, _ := s.locks("share row exclusive")
	block := j.on(s, strings.ReplaceAll(inOneLine(copyUnfinishedSQL), "{{locks}}", locks))
	block = strings.ReplaceAll(block, "{{groups}}", strings.Join(groups, ", "))
	return advice, "\n" + doStatement(block)
}

// doStatement returns the statement that runs a block of PL/pgSQL. The block stays readable, and no name in it can end its quotes.
func doStatement(block string) string {
	quote := "$$"
	for strings.Contains(block, quote) {
		quote = "$q" + quote[1:]
	}
	return "do " + quote + " " + block + " " + quote + ";"
}

// groupsAmong returns the groups that need the reader's events, or nil if its name does not tell.
func (r reader) groupsAmong(all, unstarted []string) []string {
	switch {
	case r.consumer == "" && len(unstarted) > 0:
		return unstarted
	case r.consumer == "": // the topic has never had a consumer
		return all
	case slices.Contains(all, r.consumer):
		return []string{r.consumer}
	}
	return nil
}

// inOneLine returns the text of an SQL file without its header and its line breaks.
func inOneLine(file string) string {
	lines := slices.DeleteFunc(strings.Split(file, "\n"), func(line string) bool { return strings.HasPrefix(line, "--") })
	return strings.Join(strings.Fields(strings.Join(lines, " ")), " ")
}
