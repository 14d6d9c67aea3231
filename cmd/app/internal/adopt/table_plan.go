package adopt

import (
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/suggest"
	"github.com/millrace-go/millrace/kafka"
)

var (
	//go:embed sql/function_read.sql
	functionReadSQL string
	//go:embed sql/survey.sql
	surveySQL string
)

const (
	// poisonCountsSQL counts the pending rows, and those that Watermill's PoisonQueue has written without an envelope.
	poisonCountsSQL = `select count(*), count(*) filter (where strpos(m.metadata::text, '"topic_poisoned"') > 0) from {{table}} m where {{pending}}`
	lastImportSQL   = `select detail::text from {{schema}}.audit where action = $1 and subject = $2 order by id desc limit 1`
)

// maxRowProblems limits how many different problems of rows a report lists.
const maxRowProblems = 20

// poisonRow is how function_read.sql describes a row that Watermill's PoisonQueue has written.
const poisonRow = "it is a poison message"

// requeueTable is the default table of watermill-sql's DelayedRequeuer.
const requeueTable = "watermill_requeue"

// plainRow is how function_read.sql describes a row without an envelope.
const plainRow = "it is not an envelope of the forwarder (for a table of plain messages, add --plain-topic)"

const uncheckedOfImport = "that the topics exist, that your publisher gives events the keys and format of the old one, " +
	"or where your consumers stand. Keep the broker's name for each consumer's group or queue: a new one can repeat or miss events"

func (j *job) planTables(ctx context.Context) error {
	c, err := readCatalog(ctx, j.db)
	if err != nil {
		return err
	}
	chosen := c.messages
	if j.table != "" {
		s, err := find(c.messages, j.table)
		if err != nil {
			return err
		}
		chosen = []source{s}
	}
	if len(chosen) == 0 {
		return fmt.Errorf("%w: this database has no table of watermill-sql v2, v3 or v4: check --database-url, or plan only a consumer with --consumer and --topic", command.ErrNotFound)
	}
	for _, s := range chosen {
		if err := j.planTable(ctx, c, s); err != nil {
			return err
		}
	}
	j.noteUnchecked(uncheckedOfImport)
	return nil
}

func (j *job) planTable(ctx context.Context, c catalog, s source) (err error) {
	var stays bool
	if s, err = j.complete(c, s, j.rules); err == nil {
		stays, err = j.staysWithRequeuer(ctx, s)
	}
	if err == nil && !stays {
		_, err = j.examine(ctx, s)
	}
	if errors.Is(err, errNoOffsets) || errors.Is(err, command.ErrConflict) {
		j.report.problemf("%v", err)
		return nil
	}
	return err
}

// noteUnchecked says what the command leaves to the user on a broker that it cannot ask.
func (j *job) noteUnchecked(what string) {
	if j.config.Broker == config.OtherBroker {
		j.report.notef("This command does not connect to your broker. So it cannot check %s.", what)
	}
}

func (j *job) noRelay() string {
	how := `, for example in your new code or with "millrace run"`
	if j.config.Broker == config.OtherBroker {
		how = " in your program, with pipeline.Config.Transport"
	}
	return "No relay is running, so imported events wait in the outbox. Start one" + how + "."
}

// staysWithRequeuer reports whether a table has only poison messages. Such a table needs no import.
func (j *job) staysWithRequeuer(ctx context.Context, s source) (bool, error) {
	if s.adopted() || s.rules.PlainTopic != "" {
		return false, nil
	}
	var pending, poison int64
	if err := postgres.QueryRow(ctx, j.db, j.on(s, poisonCountsSQL)).Scan(&pending, &poison); err != nil {
		return false, err
	}
	if poison < pending || poison == 0 && s.name != requeueTable {
		return false, nil
	}
	j.report.notef("Table %s belongs to a poison queue or requeuer and needs no import. %d messages wait there. "+keepRequeuer, s.quoted, poison)
	return true, nil
}

func (j *job) verifyTables(ctx context.Context) error {
	if err := j.planTables(ctx); err != nil {
		return err
	}
	return j.verifyPlanned(ctx)
}

// verifyPlanned checks the tables that a plan has added to the report.
func (j *job) verifyPlanned(ctx context.Context) error {
	for _, t := range j.report.Tables {
		switch {
		case !t.Adopted:
			j.report.problemf(`Table %s has no active trigger. Run "millrace adopt import".`, t.Table)
		case t.Pending > 0:
			j.report.problemf(`Table %s has %d pending rows. Repeat "millrace adopt import".`, t.Table, t.Pending)
		}
	}
	relays, err := j.relays(ctx, j.db)
	if err == nil && len(relays) == 0 {
		j.report.problemf("%s", j.noRelay())
	}
	return err
}

func (j *job) relays(ctx context.Context, on postgres.Querier) ([]string, error) {
	return texts(ctx, on, j.sql("select name from {{schema}}.outbox_relay where lease_until > {{schema}}.clock() order by 1"))
}

func texts(ctx context.Context, on postgres.Querier, query string, args ...any) ([]string, error) {
	return postgres.Collect(ctx, on, func(s *string) []any { return []any{s} }, query, args...)
}

// imported is the detail of an import in the audit.
type imported struct {
	Rules  rules    `json:"rules"`
	Topics []string `json:"topics"`
}

func (j *job) lastImport(ctx context.Context, s source) (last imported, found bool, err error) {
	var detail []byte
	err = postgres.QueryRow(ctx, j.db, j.sql(lastImportSQL), actionImport, s.quoted).Scan(&detail)
	if errors.Is(err, sql.ErrNoRows) {
		return last, false, nil
	}
	if err == nil {
		err = json.Unmarshal(detail, &last)
	}
	return last, true, err
}

// examine adds a table and its topics to the report, and returns the topics.
func (j *job) examine(ctx context.Context, s source) ([]string, error) {
	if err := j.examineGroups(ctx, s); err != nil {
		return nil, err
	}
	if !s.adopted() {
		if err := j.examineFence(ctx, s); err != nil {
			return nil, err
		}
	}
	topics, err := j.survey(ctx, s)
	if err != nil {
		return nil, err
	}
	last, _, err := j.lastImport(ctx, s)
	if err != nil {
		return nil, err
	}
	if topics = union(topics, j.topics, s.rules.topics(), last.Topics); len(topics) == 0 && !s.adopted() {
		j.report.problemf("Table %s has no row that names a topic. List its topics with --topic. If no forwarder reads it, name its topic with --plain-topic.", s.quoted)
	}
	for _, topic := range topics {
		if err := j.examineTopic(ctx, topic, s.rules); err != nil {
			return nil, err
		}
	}
	if s.adopted() {
		return topics, nil
	}
	j.noteFixedKey(s.rules.Keys, topics)
	used, err := texts(ctx, j.db, j.sql("select topic from {{schema}}.outbox where topic = any($1::text[]) limit 1"), pq.Array(topics))
	if len(used) > 0 {
		j.report.notef("The outbox already has events of topic %s. The pending rows of %s follow them, even if they are older.", used[0], s.quoted)
	}
	return topics, err
}

// survey counts the pending rows and returns the topics that the rows name.
func (j *job) survey(ctx context.Context, s source) (topics []string, err error) {
	trial := j.transaction()
	trial.Rollback = true // that removes the function
	err = trial.Run(ctx, j.db, func(tx *sql.Tx) (err error) {
		topics, err = j.surveyIn(ctx, tx, s)
		return err
	})
	return topics, err
}

func (j *job) surveyIn(ctx context.Context, tx *sql.Tx, s source) (topics []string, err error) {
	if _, err := tx.ExecContext(ctx, postgres.Statement(functionReadSQL, "pg_temp")); err != nil {
		return nil, err
	}
	t := tableReport{Table: s.quoted, Kind: s.kind, Adopted: s.fires}
	var plain, firstPlain int64
	err = postgres.Each(ctx, tx, j.on(s, surveySQL), []any{s.rules.String()}, func(scan postgres.Scan) error {
		var topic, problem string
		var pending, first int64
		if err := scan(&topic, &problem, &pending, &first); err != nil {
			return err
		}
		t.Pending += pending
		switch {
		case problem == "":
			topics = append(topics, topic)
			j.report.Importable += pending
		case problem == poisonRow && pending > 0:
			j.report.problemf("Table %s has %d poison messages, which are not for the forwarder. "+keepRequeuer, s.quoted, pending)
		case problem == plainRow && pending > 0:
			plain, firstPlain = pending, first
		case pending > 0 && len(j.report.Problems) < maxRowProblems:
			j.report.problemf("Table %s, offset %d (%d such rows): %s. Repair or delete these rows.", s.quoted, first, pending, problem)
		case pending == 0 && !s.adopted() && len(j.report.Notes) < maxRowProblems:
			j.report.notef("Table %s has an acknowledged row that the trigger would leave in the table: %s.", s.quoted, problem)
		}
		return nil
	})
	if plain > 0 && len(topics) == 0 {
		j.report.problemf("Table %s has %d pending rows from offset %d on that are plain messages, not envelopes of the forwarder. "+
			"Name their topic: --table %s --plain-topic TOPIC.", s.quoted, plain, firstPlain, suggest.ShellWord(s.quoted))
	} else if plain > 0 {
		j.report.problemf("Table %s, offset %d (%d such rows): it is not an envelope of the forwarder, as other rows are. Repair or delete these rows.",
			s.quoted, firstPlain, plain)
	}
	if j.alone() && s.kind == kindOffset && t.Pending > 0 && !s.adopted() {
		j.report.notef("Table %s has %d pending rows. watermill-sql stores its offset only after a whole batch, so a subscriber that was stopped may have handled "+
			"some of them. Those would take effect twice. To be sure, pause the writers until no row is pending, and then stop the subscribers.", s.quoted, t.Pending)
	}
	j.report.Pending += t.Pending
	j.report.Tables = append(j.report.Tables, t)
	if err == nil && !s.adopted() {
		err = j.examineSample(ctx, tx, s)
	}
	return topics, err
}

// examineTopic checks that the relay would give records the keys and partitions that the old publisher gave them.
func (j *job) examineTopic(ctx context.Context, topic string, r rules) error {
	if !j.onKafka() {
		if len(r.Keys) == 0 && !r.AllowKeyChange && !j.keepsPartitions() {
			j.report.problemf("A table keeps the order of its topics, and Millrace orders only by key. Add a --key, such as %s, or --allow-key-change.", j.fixedKey(topic))
		}
		return nil
	}
	format, err := kafka.InspectTopic(ctx, j.connection, topic, nil)
	if errors.Is(err, kafka.ErrUnknownTopic) {
		j.report.notef("Topic %s does not exist. Create it, or its events wait in the outbox.", topic)
		return nil
	}
	if err != nil {
		return err
	}
	t := topicReport{Topic: topic, Partitions: format.Partitions, Marshaler: marshaler(format), Key: format.KeyHeader, Partitioners: []string{}}
	if t.Key == "" && format.KeyField != "" {
		t.Key = "payload:" + format.KeyField
	}
	for _, p := range format.Partitioners {
		t.Partitioners = append(t.Partitioners, string(p))
	}
	j.report.Topics = append(j.report.Topics, t)
	if t.Marshaler == "custom" {
		j.report.notef("Topic %s was not written by Watermill's marshaler. Run the relay in your program, with yours as kafka.PublisherConfig.Marshaler.", topic)
	}
	complainf := j.report.problemf
	if r.AllowKeyChange {
		complainf = j.report.notef
	}
	partitioner, exception, err := j.partitioner(ctx, topic, format)
	if err != nil {
		return err
	}
	switch {
	case exception:
		j.report.notef("Topic %s keeps the partitioner %s, which the relay will store for it. If you build the relay's kafka.Publisher yourself, "+
			"set its CheckPartitions, and do not wrap it.", topic, partitioner)
	case slices.Contains(format.Partitioners, partitioner):
	case len(format.Partitioners) == 0, format.Partitioners[0] == kafka.PartitionerLibrdkafka:
		complainf("The keys of topic %s fit neither value of kafka.partitioner, so they would move. To accept that, add --allow-key-change.", topic)
	default:
		complainf("The keys of topic %s would move. Set MILLRACE_KAFKA_PARTITIONER=%s here and for the relays (kafka.PublisherConfig.Partitioner). "+
			"That moves the keys of any other topic that the outbox has sent to.", topic, t.Partitioners[0])
	}
	if format.Keyed == 0 {
		if format.Records > 0 && format.Partitions == 1 && len(r.Keys) == 0 && !j.keepsPartitions() {
			complainf("Topic %s has one partition and no keys, and Millrace orders only by key. Add --key %s, or --allow-key-change.", topic, j.fixedKey(topic))
		}
		return nil
	}
	changed, err := j.keysChange(ctx, topic, append(slices.Clone(r.Keys), event.PartitionKeyKey, event.AggregateIDKey))
	switch {
	case changed && t.Key != "":
		complainf("The records of topic %s would get other keys. Add --key %s, before any other --key.", topic, t.Key)
	case changed:
		complainf("The records of topic %s would get other keys. Make the writers set the metadata partition_key first, or add --allow-key-change.", topic)
	}
	return err
}

func marshaler(format kafka.TopicFormat) string {
	switch {
	case format.Records == 0:
		return "unknown"
	case format.WithUUID == 0:
		return "custom"
	case format.Keyed > 0:
		return "partitioning"
	}
	return "default"
}
