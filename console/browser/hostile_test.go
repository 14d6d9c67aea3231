//go:build full

package browser_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Each text that becomes markup leaves an element or an attribute that no template has.
var hostile = []string{
	`<script>hit()</script>`, `<img src=x onerror=hit()>`, `"><hit>`, `'><hit>`, `" hit="1`, `' hit='1`, `</textarea><hit>`, `</title><hit>`,
	`</code></pre><hit>`, `</option></select><hit hit>`, `<svg onload=hit()>`, `<!--`, `--><hit>`, `<![CDATA[<hit>]]>`, `javascript:hit()`,
	`data:text/html,<hit>`, `{{.User.Name}}`, `${hit()}`, `&lt;hit&gt;`, `%3Chit%3E%s`, `<style hit>*{display:none}</style>`, `<iframe hit>`,
	`<base hit href=x>`, `<plaintext hit>`, `a&event=b#c`, `../audit?x=`, `' or ''='`, `\"\\`, `{"<hit>":"</del><hit>"}`, `--yes ＜hit＞ 💥`,
}

// crawl reads every page that links lead to with Chromium's parser, and previews each form with the given text.
const crawl = `async (first, text) => {
	const texts = {}, faults = [], paths = new Set(first);
	const read = async (path, options) => {
		const response = await fetch(path, options);
		const page = new DOMParser().parseFromString(await response.text(), "text/html");
		if (!response.ok && response.status != 409) faults.push(path + ": " + page.body.textContent);
		if (page.querySelector("hit, [hit], [onerror], [onload], body script")) faults.push(path + " has foreign markup");
		const name = new URL(response.url).pathname.split("/").pop();
		texts[name] = (texts[name] ?? "") + page.body.textContent;
		return page;
	};
	for (const path of paths) {
		const page = await read(path);
		for (const a of page.querySelectorAll("a")) {
			const to = new URL(a.getAttribute("href"), location.href);
			if (!to.href.startsWith(location.href)) faults.push(path + " links to " + to);
			else if (!/failures\?|outbox\?/.test(path)) paths.add(to.href);
		}
		if (page.querySelector("#preview")) await read(path, {method: "POST", body: new URLSearchParams({payload: text, to: text, name: text, version: 9})});
	}
	return {texts, faults};
}`

func TestHostileTextsStayText(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	<-s.pipeline.Running()
	require.NoError(t, s.pipeline.Close())
	const id = "'00000000-0000-0000-0000-000000000001'"
	s.exec(`insert into millrace.ledger_run (id, state, snapshot, lsn, anchor, watermark, plan, report, balanced)
		values (` + id + `, 'done', '1:1:', '0/0', '', now(), '{}', '{}', false);
		insert into millrace.replay (id, state, filter, actor, reason, per_second, max_error_ratio, stop_reason)
		values (` + id + `, 'stopped', '{}', '<hit>', '<hit>', 1, 1, '<hit>')`)
	require.Len(t, hostile, 30)
	for _, text := range hostile {
		s.exec(`with o as (
			insert into millrace.outbox (event_id, topic, aggregate_type, aggregate_id, aggregate_version, event_type, partition_key, payload, metadata)
			values ($1::text, 'orders', 'order', $1, 1, $1, $1, convert_to($1, 'UTF8'), jsonb_build_object($1, $1)) returning *
		), p as (
			insert into millrace.outbox_parked (shard, position, event_id, topic, partition_key, state, blocks, last_error)
			select shard, position, $1, topic, $1, 'quarantined', false, $1 from o
		), i as (
			insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, record_key, payload, headers, first_error, last_error, stack, owner)
			select $1, $1, 'dead', topic, '', payload, payload, metadata, $1 || '.', $1, $1, $1 from o
		), f as (
			insert into millrace.ledger_finding (run_id, kind, subject, detail) values (`+id+`, 'no_intent', $1, $1)
		), r as (
			insert into millrace.replay_event (replay_id, n, consumer, event_id, deaths) select `+id+`, position, $1, $1, 0 from o
		)
		insert into millrace.audit (actor, action, subject, reason) values ($1, 'inbox.assign', $1, $1)`, text)
	}
	typedText, err := json.Marshal(hostile)
	require.NoError(t, err)
	s.open("/operator/")
	var found struct {
		Texts  map[string]string
		Faults []string
	}
	require.NoError(t, s.page.MustEval(crawl, []string{"./"}, strings.NewReplacer(`\u003c`, "<", `\u003e`, ">").Replace(string(typedText))).Unmarshal(&found))
	require.Empty(t, found.Faults)
	for _, page := range strings.Fields("failures event search outbox consumers reconciliation audit replay dlq-correct dlq-replay dlq-assign dlq-discard outbox-retry reconcile-explain") {
		for _, text := range hostile {
			require.Positive(t, strings.Count(found.Texts[page], text), "%s lacks %s", page, text)
		}
	}
}
