//go:build full

package aged_test

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// explaining makes the server log each statement with its plan, its buffers and the planner's settings.
var explaining = []string{
	"shared_preload_libraries=auto_explain", "auto_explain.log_min_duration=0", "auto_explain.log_format=json", "auto_explain.log_analyze=on",
	"auto_explain.log_timing=off", "auto_explain.log_buffers=on", "auto_explain.log_settings=on", "auto_explain.log_nested_statements=on",
}

// cost is what the calls of one statement have cost.
type cost struct {
	most, total float64 // buffers
	estimate    float64 // the planner's highest, among the calls for which JIT was on
}

// measure returns the cost of each statement that runs during work.
func (h *history) measure(work func()) map[string]cost {
	from := len(h.log())
	work()
	costs := map[string]cost{}
	for _, entry := range strings.Split(h.log()[from:], " ms  plan:\n")[1:] {
		var call struct {
			Text     string `json:"Query Text"`
			Settings map[string]string
			Plan     struct {
				Estimate float64 `json:"Total Cost"`
				Hit      float64 `json:"Shared Hit Blocks"`
				Read     float64 `json:"Shared Read Blocks"`
			}
		}
		require.NoError(h.t, json.NewDecoder(strings.NewReader(entry)).Decode(&call))
		c, buffers := costs[call.Text], call.Plan.Hit+call.Plan.Read
		c.most, c.total = max(c.most, buffers), c.total+buffers
		// A function can reuse a plan that was made with scans and JIT off. Such a plan keeps its penalty, and is not compiled.
		reused := call.Plan.Estimate >= 1e10 && call.Settings["enable_seqscan"] != "off" && call.Settings["enable_sort"] != "off"
		if call.Settings["jit"] != "off" && !reused {
			c.estimate = max(c.estimate, call.Plan.Estimate)
		}
		costs[call.Text] = c
	}
	require.NotEmpty(h.t, costs)
	return costs
}

// log returns the server's log, with everything that was logged before the call.
func (h *history) log() (text string) {
	mark := fmt.Sprint("mark ", time.Now().UnixNano())
	testkit.Exec(h.t, h.db, `do $$ begin raise log '`+mark+`'; end $$`)
	require.Eventually(h.t, func() (found bool) {
		text, _, found = strings.Cut(read(h.t, filepath.Join(h.server.Config().StateDir, "postgres", "log", "postgresql.log")), mark)
		return found
	}, patience, 100*time.Millisecond)
	return text
}
