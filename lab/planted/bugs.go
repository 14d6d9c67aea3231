package main

// The statement that runs before a batch is handed to its publisher.
const beforeSending = "		if !b.Reported() {\n			s.emit(s, &batch{events: b, ctx: ctx, toLog: s.sub.toLog, answered: &s.turn.answered})\n		}\n"

// The fence of receipts and of parked rows: the same lines in two statements.
const fence = "on s.shard = t.shard and s.claim_id = t.claim_id and s.claim_version = t.claim_version"

// The migration with the functions of the log.
const eventLog = "migrations/sql/00037_event_log.sql"

// neverRenews lets a relay claim its shards, and then wait until its lease has run out.
var neverRenews = edit{"outbox/relay_lease.go", "interval := k.register.Lease / 3", "interval := k.register.Lease * 3"}

// sendsTwice gives each batch to the publisher twice, with either broker.
var sendsTwice = edit{"forwarder/batch_publisher.go", "	var results atomic.Int64\n",
	"	p.producer.Produce(p.placing(b.Context()), b.Topic(), b.Generation(), outgoing, func(int, event.Receipt, error) {})\n	var results atomic.Int64\n"}

// bugs are faults that systems like this one have had, or were close to having.
var bugs = []bug{
	{
		name: "mark before send", what: "an event counts as sent although the broker never got it",
		edits: []edit{{"outbox/relay_session.go", beforeSending,
			"		_, _ = s.progress.Receipts(s.keeper.lease, b.Items)\n" + beforeSending}},
		scenarios: []scenario{in("./forwarder", "TestRefusedRoundLeavesEventsPending"), in("./integration", "TestRefusedProduceStaysPending")},
		outside:   killed,
	},
	{
		name: "token read again after the claim's commit", what: "a stale owner goes by the token of the one who replaced it",
		edits: []edit{{"outbox/internal/tables/claim.go",
			"	err := postgres.Each(ctx, r.db, loadSQL(highestSQL, r.schema), []any{pq.Array(shards)}, func(scan postgres.Scan) error {",
			"	err := postgres.Each(ctx, r.db, loadSQL(`select shard, claim_id::text, claim_version from {{schema}}.outbox_shard where claim_id is not null`, r.schema), nil, func(scan postgres.Scan) error {\n" +
				"		var t engine.Token\n" +
				"		err := scan(&t.Shard, &t.ClaimID, &t.ClaimVersion)\n" +
				"		if c := index[t.Shard]; c != nil {\n" +
				"			c.Token = t\n" +
				"		}\n" +
				"		return err\n" +
				"	})\n" +
				"	if err != nil {\n" +
				"		return err\n" +
				"	}\n" +
				"	err = postgres.Each(ctx, r.db, loadSQL(highestSQL, r.schema), []any{pq.Array(shards)}, func(scan postgres.Scan) error {"}},
		scenarios: []scenario{in("./outbox/internal/tables", "TestAClaimIsHeldUnderItsOwnTokenWhoeverTookOverSince")},
	},
	{
		name: "a whole batch marked sent", what: "what the broker refused counts as sent because others of its batch were accepted",
		sample: true,
		edits: []edit{{"outbox/internal/engine/send_results.go",
			"		if v.Err == nil {\n			i.Receipt = v.receipt",
			"		if v.Err == nil || acked > 0 {\n			i.Receipt = v.receipt"}},
		scenarios: []scenario{
			in("./outbox/internal/engine", "TestNothingIsSentAfterAFailureUntilEveryBatchHasEnded", "TestAnEventThatFailedForNowGoesBeforeTheRefusedOneBehindIt", "TestEngineLosesAndReordersNothingUnderFaults"),
		},
	},
	{
		name: "deleted before sent", what: "an event is gone when its relay dies or its broker refuses",
		edits: []edit{{"outbox/relay_session.go", beforeSending,
			"		for _, i := range b.Items {\n" +
				"			_, _ = s.sub.db.ExecContext(s.keeper.lease, `delete from `+s.sub.config.Schema+`.outbox where event_id = $1`, i.EventID)\n" +
				"		}\n" + beforeSending}},
		scenarios: []scenario{in("./forwarder", "TestRefusedRoundLeavesEventsPending")},
	},
	{
		name: "no fence", what: "a replaced owner goes on settling",
		sample:    true,
		edits:     []edit{{"outbox/internal/tables/sql/settle.sql", fence, "on s.shard = t.shard"}},
		scenarios: []scenario{in("./outbox/internal/tables", "TestReceiptsUnderAnOldTokenAreNotWritten")},
		outside:   labRun{"--case=stale-claim"},
	},
	{
		name: "fence on state only", what: "a replaced owner goes on settling while its successor is at work",
		edits:     []edit{{"outbox/internal/tables/sql/settle.sql", fence, "on s.shard = t.shard and s.relay_id is not null"}},
		scenarios: []scenario{in("./outbox/internal/tables", "TestReceiptsUnderAnOldTokenAreNotWritten")},
	},
	{
		name: "fence without a lock", what: "a receipt slips past a takeover that is being committed",
		edits:     []edit{{"outbox/internal/tables/sql/settle.sql", "   order by s.shard\n     for key share of s\n", "   order by s.shard\n"}},
		scenarios: []scenario{in("./outbox/internal/tables", "TestReceiptsThatMeetATakeoverInProgressAreNotWritten")},
	},
	{
		name: "no lane order", what: "batches of a topic overtake each other on the router",
		edits: []edit{{"outbox/relay_batch.go",
			"func (b *batch) Wait(ctx context.Context) error { return b.events.Wait(ctx) }",
			"func (b *batch) Wait(ctx context.Context) error { return ctx.Err() }"}},
		scenarios: []scenario{in("./forwarder", "TestBatchesOvertakingEachOtherOnTheRouterDoNotReorderEvents")},
		outside:   killed,
	},
	{
		name: "continue after a failed send in the same aggregate", what: "a later version is on the wire before the one that failed",
		edits:     []edit{{"kafka/internal/producer/block_after_refusal.go", "	return b.blocked && s.generation <= b.generation", "	return false"}},
		scenarios: []scenario{in("./kafka", "TestRefusedMessageLetsNoSuccessorPass", "TestRefusedBatchIsSentAgainLater", "TestLaneKeepsOrderUnderErrors")},
	},
	{
		name: "a suspect is never cleared", what: "deploys during an outage quarantine a healthy event",
		edits:     []edit{{"outbox/internal/tables/sql/suspect_clear.sql", "and suspect = $5::bigint", "and suspect = -$5::bigint"}},
		scenarios: []scenario{in("./forwarder", "TestAnEventThatItsRelaySurvivesIsNoSuspect")},
	},
	{
		name: "old partitions after a confirmation", what: "a relay moves keys later, without a hold",
		edits:     []edit{{"outbox/internal/engine/engine.go", "Partitions: e.partitions[q.topic],", ""}},
		scenarios: []scenario{in("./integration", "TestConfirmedPartitionsAreUsedByARelayThatHadNotSeenThem")},
	},
	{
		name: "reading on another incarnation", what: "a relay skips events that got the positions of lost ones",
		edits:     []edit{{"outbox/internal/tables/read.go", "	if h.Anchor != anchor {", "	if h.Anchor == \"\" {"}},
		scenarios: []scenario{in("./outbox/internal/tables", "TestNothingWorksUnderAnotherIncarnation")},
	},
	{
		name: "no inbox", what: "a redelivery takes effect again",
		edits: []edit{{"internal/inbox/once.go", "	if !taken {\n", "	if !taken && e.Replayed {\n"}},
		scenarios: []scenario{
			in("./middleware", "TestAnEventDeliveredThreeTimesActsOnce"), millrace("demo", "--orders=100"),
		},
		outside: killed,
	},
	{
		name: "inbox committed before the effect", what: "an effect that fails is never tried again",
		sample: true,
		edits: []edit{{"internal/inbox/once.go",
			"	if err := t.apply(ctx, budget, effect); err != nil {\n",
			"	if err := t.tx.Commit(); err != nil {\n" +
				"		return 0, infrastructure(\"commit\", err)\n" +
				"	}\n" +
				"	t.pgxConn.Release()\n" +
				"	if t.tx, err = s.db.BeginTx(t.ctx, nil); err != nil {\n" +
				"		return 0, infrastructure(\"begin\", err)\n" +
				"	}\n" +
				"	defer t.tx.Rollback()\n" +
				"	if err := t.apply(ctx, budget, effect); err != nil {\n"}},
		scenarios: []scenario{in("./middleware", "TestAnEventIsNotMarkedAsSeenBeforeItTookEffect"), in("./internal/inbox", "TestRowAndEffectExistTogetherOrNotAtAll")},
	},
	{
		name: "a suspect runs with other events", what: "a healthy event becomes a dead letter because another one crashed their process",
		edits: []edit{
			{"internal/delivery/crash_guard.go", "enter(d.Context(), wholeProcess, aloneWait)", "enter(d.Context(), 1, aloneWait)"},
			{"internal/delivery/crash_guard.go", "e, wholeProcess), nil\n		}\n		processGate.Release(wholeProcess)", "e, 1), nil\n		}\n		processGate.Release(1)"},
		},
		scenarios: []scenario{in("./middleware", "TestOnlyTheEventThatCrashesItsProcessBecomesADeadLetter")},
	},
	{
		name: "a consumer's stop counts as a crash", what: "deployments make a dead letter of a slow, healthy event",
		edits:     []edit{{"internal/delivery/sql/note_withdraw.sql", "set process = null", "set process = process"}},
		scenarios: []scenario{in("./middleware", "TestKillsAfterAGracePeriodNeverCount")},
	},
	{
		name: "no takeover", what: "what a dead relay held is stuck",
		edits: []edit{{"outbox/internal/tables/sql/claim.sql",
			"where r.relay_id is null or r.lease_until <= {{schema}}.clock() or r.relay_id = any($4::text[]::uuid[])",
			"where r.relay_id is null or r.relay_id = any($4::text[]::uuid[])"}},
		scenarios: []scenario{in("./forwarder", "TestShardsOfACrashedRelayAreTakenOverWhenItsLeaseHasEnded")},
		outside:   labRun{"--case=send-before-mark"},
	},
	{
		name: "a relay that never renews", what: "the relay starts over after each lease",
		edits:     []edit{neverRenews},
		scenarios: []scenario{labReports{"lease not kept"}},
	},
	{
		name: "a relay that sends twice", what: "each event is on its topic twice",
		edits:     []edit{sendsTwice},
		scenarios: []scenario{labReports{"unexplained duplicate"}},
	},
	{
		name: "a relay that never renews and sends twice", what: "its lost leases look like the cause of its duplicates",
		edits:     []edit{neverRenews, sendsTwice},
		scenarios: []scenario{labReports{"lease not kept"}},
	},
	{
		name: "unfenced quarantine", what: "a replaced owner takes an event from its successor",
		edits:     []edit{{"outbox/internal/tables/sql/park.sql", fence, "on s.shard = t.shard"}},
		scenarios: []scenario{in("./outbox/internal/tables", "TestEventsOfAStaleOwnerAreNotParked")},
	},
	{
		name: "process-clock lease", what: "relays whose clocks differ from the database's hold shards for ever, or never",
		edits: []edit{
			{"outbox/internal/tables/claim.go", "loadSQL(renewSQL, r.schema), r.RelayID, r.Lease.Milliseconds(), r.Anchor", "loadSQL(renewSQL, r.schema), r.RelayID, time.Now().Add(r.Lease).UnixMilli(), r.Anchor"},
			{"outbox/internal/tables/sql/relay_renew.sql", "lease_until = {{schema}}.clock() + $2::bigint * interval '1 millisecond'", "lease_until = to_timestamp($2::bigint / 1000.0)"},
		},
		scenarios: []scenario{in("./outbox/internal/tables", "TestALeaseIsWrittenByTheDatabasesClock")},
	},
	{
		name: "cleaning up unsent events", what: "retention deletes what has not been sent",
		edits: []edit{{"outbox/internal/tables/claim.go",
			"func (r *Register) Enter(ctx context.Context, name string) error {\n",
			"func (r *Register) Enter(ctx context.Context, name string) error {\n" +
				"	_, _ = r.db.ExecContext(ctx, loadSQL(`delete from {{schema}}.outbox where created_at < clock_timestamp()`, r.schema))\n"}},
		scenarios: []scenario{in("./forwarder", "TestRefusedRoundLeavesEventsPending")},
	},
	{
		name: "group starting at newest", what: "a consumer that is new misses what is on the topic",
		edits:     []edit{{"kafka/start_offset.go", "To: now.end[number]}, first\n", "To: now.end[number]}, now.end[number]\n"}},
		scenarios: []scenario{in("./kafka", "TestGroupThatStartsLateSkipsNothing"), in("./integration", "TestConsumerBornAfterTheEventsMissesNone")},
	},
	{
		name: "acks=1", what: "what a leader acknowledged dies with it",
		edits:     []edit{{"kafka/internal/producer/broker_requests.go", "request.Acks = -1", "request.Acks = 1"}},
		scenarios: []scenario{in("./kafka", "TestEveryInSyncReplicaIsWaitedFor")},
	},
	{
		name: "offset committed before the transaction", what: "a consumer that dies skips what it had in hand",
		edits: []edit{{"internal/transport/keyqueue/partition.go",
			"	for n < len(p.prefix) && p.prefix[n].record == nil {\n",
			"	for n < len(p.prefix) {\n"}},
		scenarios: []scenario{in("./kafka", "TestCommitNeverPassesAnUnhandledMessage"), in("./integration", "TestKilledConsumersSkipAndRepeatNothing")},
		outside:   killed,
	},
	{
		name: "cleaning up unreconciled events", what: "retention deletes what no reconciliation has seen where it belongs",
		edits: []edit{{"internal/retentionrule/sql/outbox_verdict.sql",
			"              when e.record and pg_visible_in_snapshot(e.xid, e.newest) is not true then 'unreconciled'\n" +
				"              when e.record and pg_visible_in_snapshot(e.xid, e.snapshot) is not true then 'unreconciled'\n" +
				"              when e.record and e.first is not null and pg_visible_in_snapshot(e.first, e.snapshot) is not true then 'unreconciled'\n", ""}},
		scenarios: []scenario{in("./retention", "TestWhatIsNotProvenStays", "TestWithoutAProofOfThisDatabaseNothingGoes")},
	},
	{
		name: "cleaning up unconsumed events", what: "retention deletes what a consumer has yet to do, and no refill can bring it back",
		edits:     []edit{{"internal/retentionrule/sql/outbox_verdict.sql", "from awaited where unfinished ", "from awaited where false "}},
		scenarios: []scenario{in("./retention", "TestWhatIsNotProvenStays", "TestEventsWaitForAConsumerWhoseRowsAreAllGoneUntilItIsForgotten")},
	},
	{
		name: "cleaning up above the committed offset", what: "the inbox forgets an event whose record comes again",
		sample: true,
		edits: []edit{{"retention/sql/inbox.sql",
			"is not true then 'not_committed'", "is null and false then 'not_committed'"}},
		scenarios: []scenario{in("./retention", "TestARowStaysWhileItsRecordMayComeAgain")},
	},
	{
		name: "the window judged at the start alone", what: "the inbox forgets what a topic keeps since it was told to keep records for longer",
		edits:     []edit{{"retention/inbox.go", "p.config.Window().Check(kept)\n", "p.config.Window().Check(min(kept, 1))\n"}},
		scenarios: []scenario{in("./retention", "TestNoRowGoesOnceItsTopicKeepsRecordsForLongerThanTheWindow")},
	},
	{
		name: "a dry run that discards", what: "dlq discard --dry-run gives the events up",
		edits:     []edit{{"admin/change.go", "l.do(ctx, nil, previewer(), true)", "l.do(ctx, nil, previewer(), false)"}},
		scenarios: []scenario{in("./cmd/app/internal/cli", "TestDeadLettersAreCorrectedDiscardedAssignedAndExported")},
	},
	{
		name: "a count that confirms anything", what: "a purge deletes more rows than --confirm names",
		edits:     []edit{{"internal/admin/confirmation/confirmation.go", "case given == Any, given == current:", `case given != "":`}},
		scenarios: []scenario{in("./cmd/app/internal/cli", "TestInboxIsCountedAndPurgedOutsideTheDedupWindow")},
	},
	{
		name: "a snapshot newer than the watermark", what: "a reconciliation counts what was committed after the moment it speaks of",
		sample: true,
		edits: []edit{{"ledger/run.go", "	if err := r.prepare(ctx); err != nil {\n",
			"	_ = r.db.QueryRowContext(ctx, `select pg_current_snapshot()::text`).Scan(&r.watermark.Snapshot)\n	if err := r.prepare(ctx); err != nil {\n"}},
		scenarios: []scenario{in("./ledger", "TestWhatCommitsAfterTheWatermarkIsNeitherCountedNorMissed")},
	},
	{
		name: "a consumer that went on has lost nothing", what: "what a topic deleted before it was read is named only until its group commits again",
		edits: []edit{
			{"ledger/pass_behind_log.go", "where kind = 'behind_log'", "where kind = ''"},
			{"ledger/pass_behind_log.go", "b.Next = min(b.Next, before)", "b.Next = max(b.Next, before)"},
		},
		scenarios: []scenario{in("./ledger", "TestWhatATopicDeletedBeforeAConsumerHadReadItIsNamedUntilItIsRefilled")},
	},
	{
		name: "a log without an anchor", what: "a reader skips the events that got its numbers after a failover",
		edits:     []edit{{eventLog, "if {{schema}}.anchor() is distinct from wanted then", "if false then"}},
		scenarios: []scenario{in("./outbox/pgbroker", "TestAFailoverThatReusesNumbersLosesNothing")},
	},
	{
		name: "a reused id in the log", what: "an event takes the place of a deleted one, and overtakes its key",
		edits:     []edit{{eventLog, " and (o.created_at <= r.written_until) is true", ""}},
		scenarios: []scenario{in("./outbox/pgbroker", "TestAReusedIDKeepsItsOwnPlace")},
	},
	{
		name: "appends after a failed one", what: "later events enter the log first",
		edits:     []edit{{"outbox/pgbroker/publisher.go", " && !p.hasFailed(topic, generation)", ""}},
		scenarios: []scenario{in("./outbox/pgbroker", "TestNothingOvertakesAFailedAppend")},
	},
	{
		name: "a call ends with its partition", what: "a rebalance cancels a call, and the next process makes it again",
		edits:     []edit{{"internal/delivery/call.go", "untilForceCancel(d.Context(), c.config.Calls.ForceCancel)", "context.WithCancel(d.Context())"}},
		scenarios: []scenario{in("./integration/calls", "TestCallOutlastsItsPartition")},
	},
	{
		name: "parked events borrow no workers", what: "new events queue behind blocked keys, and the backlog never ends",
		edits:     []edit{{"internal/transport/workers.go", "min(lendable-len(busy), most)", "0"}},
		scenarios: []scenario{in("./integration/recovery", "TestTheBacklogReturnsToItsSize")},
	},
	{
		name: "untried events get all trials", what: "a provider that answers each first request with a wait holds the breaker open",
		edits: []edit{{"internal/delivery/throttle/breaker.go", "untried != b.triedFirst ||", "untried ||"}},
		scenarios: []scenario{
			in("./internal/delivery", "TestUntriedAndDueEventsShareTheTrials"), in("./integration/recovery", "TestTheBacklogReturnsToItsSize"),
		},
	},
	{
		name: "a gathered skip acknowledged before its row", what: "an offset passes an event of which the inbox knows nothing",
		edits:     []edit{{"internal/delivery/gathered_skip.go", "written := m.Written(d.Context())", "written := true"}},
		scenarios: []scenario{in("./pipeline", "TestNoOffsetPassesAnUnwrittenSkip")},
	},
}
