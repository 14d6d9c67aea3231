package kafka

import (
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/millrace-go/millrace/internal/offsets"
	"github.com/millrace-go/millrace/internal/process/guard"
)

// These are counted in commit intervals.
const (
	// idleCheck is how often a subscription that commits nothing asks whether the database has lost commits.
	idleCheck = 5
	// upgradeCheck is how often a subscription that cannot sign commits looks for the missing migration or grant.
	upgradeCheck = 10
)

// storedOffsets is a subscription's side of the OffsetStore. A stored offset never passes an unhandled record.
type storedOffsets struct {
	table       offsets.Table      // nil = the store cannot sign commits
	saves       chan chan struct{} // asks keepOffsets to save now, and to close the channel afterwards
	unsupported atomic.Bool        // the log has said so

	mu         sync.Mutex
	partitions map[int32]*storedOffset
	fetched    map[int32]offsets.Commit // from fetchedCommits
	held       map[int32]PartitionStats // not read: they wait for the database, or are refused; replaced, never changed
	seeks      map[int32]seek           // for poll
	refusing   bool                     // for poll
	wakePoll   context.CancelFunc       // wakes poll
}

// storedOffset follows a partition from one start offset on. A partition that starts again gets another storedOffset.
type storedOffset struct {
	topicID               string
	database, incarnation string // "" = its commits are not signed
	start, began, reread  int64
	origin                offsets.Origin
	truncation            offsets.Truncation
	foreign               bool

	next atomic.Int64 // all records before it are handled; -1 = not known

	saved int64 // -1 = nothing; storedOffsets.mu guards it
	left  bool  // the member no longer reads the partition; storedOffsets.mu guards it
}

func newStoredOffsets(config SubscriberConfig) *storedOffsets {
	return &storedOffsets{
		table: offsetTable(config), saves: make(chan chan struct{}),
		partitions: map[int32]*storedOffset{}, seeks: map[int32]seek{}, wakePoll: func() {},
	}
}

func offsetTable(config SubscriberConfig) offsets.Table {
	store, ok := config.OffsetStore.(interface{ OffsetTable(store any) offsets.Table })
	if !ok || config.ConsumerGroup == "" {
		return nil
	}
	return store.OffsetTable(config.OffsetStore)
}

func (o *storedOffsets) track(partitions map[int32]*storedOffset) {
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.Copy(o.partitions, partitions)
}

func (o *storedOffsets) of(number int32) *storedOffset {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.partitions[number]
}

// leave keeps the partitions, because their last offsets must still be saved and signed.
func (o *storedOffsets) leave(numbers []int32) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, number := range numbers {
		if stored := o.partitions[number]; stored != nil {
			stored.left = true
		}
	}
}

// sign returns the commit of a partition at an offset.
func (o *storedOffsets) sign(number int32, at int64) offsets.Commit {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.partitions[number].commit(at)
}

func (p *storedOffset) commit(at int64) offsets.Commit {
	if p == nil {
		return offsets.Commit{At: at}
	}
	return offsets.Commit{
		At: at, Database: p.database, Made: at, Stored: p.saved, Began: p.began, TopicID: p.topicID, Origin: p.origin, Truncation: p.truncation,
	}
}

// awaitSave has the offsets of signed partitions saved, and waits for that up to patience.
func (o *storedOffsets) awaitSave(patience time.Duration) {
	if !o.any(func(p *storedOffset) bool { return p.database != "" && p.next.Load() > p.saved }) {
		return
	}
	saved, late := make(chan struct{}), time.After(patience)
	select {
	case o.saves <- saved:
	case <-late:
		return
	}
	select {
	case <-saved:
	case <-late:
	}
}

func (o *storedOffsets) any(is func(*storedOffset) bool) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, p := range o.partitions {
		if is(p) {
			return true
		}
	}
	return false
}

// keepOffsets saves signed offsets before each commit, and others every CommitInterval. The returned function saves them once
// more and stops.
func (s *groupSubscription) keepOffsets(ctx context.Context) (stop func()) {
	if !s.storesOffsets() {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	last, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		s.keep(ctx, last)
	}()
	return func() {
		defer cancel()
		close(last)
		select {
		case <-done:
		case <-time.After(lastSaveTimeout):
			s.logStoreError(context.DeadlineExceeded)
		}
	}
}

func (s *groupSubscription) keep(ctx context.Context, last <-chan struct{}) {
	tick := time.NewTicker(s.config.CommitInterval)
	defer tick.Stop()
	var failed time.Time
	for ticks, idle := 0, 0; ctx.Err() == nil; {
		select {
		case saved := <-s.stored.saves:
			idle = 0
			doubted, _ := s.saveSigned(ctx)
			close(saved)
			s.examine(ctx, doubted)
		case <-tick.C:
			if time.Since(failed) >= storeTimeout && !s.saveUnsigned(ctx) {
				failed = time.Now()
			}
			if idle++; idle%idleCheck == 0 && time.Since(failed) >= storeTimeout { // a database that is away is left in peace
				doubted, answered := s.saveSigned(ctx)
				if !answered {
					failed = time.Now()
				}
				s.examine(ctx, doubted)
			}
			if ticks++; ticks%upgradeCheck == 0 && s.stored.table != nil {
				s.examine(ctx, s.stored.unsigned())
			}
		case <-last:
			s.saveUnsigned(ctx)
			if s.stored.any(func(p *storedOffset) bool { return p.database != "" && p.next.Load() > p.saved }) {
				s.saveSigned(ctx)
			}
			return
		}
	}
}

// progress is the state of some partitions at one moment.
type progress map[int32]step

type step struct {
	*storedOffset

	commit offsets.Commit // at the first unhandled record
}

// byTopicID returns the chosen partitions.
func (o *storedOffsets) byTopicID(chosen func(p *storedOffset, next int64) bool) map[string]progress {
	o.mu.Lock()
	defer o.mu.Unlock()
	all := map[string]progress{}
	for number, p := range o.partitions {
		if next := p.next.Load(); next >= 0 && o.seeks[number].from != p && chosen(p, next) {
			if all[p.topicID] == nil {
				all[p.topicID] = progress{}
			}
			all[p.topicID][number] = step{p, p.commit(next)}
		}
	}
	return all
}

func (o *storedOffsets) unsigned() map[string]progress {
	return o.byTopicID(func(p *storedOffset, _ int64) bool { return p.database == "" && !p.left })
}

func (o *storedOffsets) noteSaved(saved progress) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, step := range saved {
		step.saved = step.commit.At
	}
}

// saveUnsigned reports whether the store took the offsets.
func (s *groupSubscription) saveUnsigned(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	for topicID, changed := range s.stored.byTopicID(func(p *storedOffset, next int64) bool { return p.database == "" && next != p.saved }) {
		next := map[int32]int64{}
		for number, step := range changed {
			next[number] = step.commit.At
		}
		save := func() error {
			return s.config.OffsetStore.SaveOffsets(ctx, s.config.ConsumerGroup, s.topic, topicID, next)
		}
		if err := guard.Call(s.logger, "SaveOffsets", save); err != nil {
			s.logStoreError(err)
			return false
		}
		s.stored.noteSaved(changed)
	}
	return true
}

// saveSigned returns the assigned partitions whose effects the database may have lost. It asks about unchanged ones too.
func (s *groupSubscription) saveSigned(ctx context.Context) (inDoubt map[string]progress, answered bool) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	inDoubt, answered = map[string]progress{}, true
	signed := s.stored.byTopicID(func(p *storedOffset, next int64) bool { return p.database != "" && (!p.left || next > p.saved) })
	for topicID, partitions := range signed {
		var steps []offsets.Step
		for number, step := range partitions {
			steps = append(steps, offsets.Step{Partition: number, Incarnation: step.incarnation, Saved: step.commit.Stored, Next: step.commit.At})
		}
		doubted, err := s.stored.table.Save(ctx, s.storedTopic(topicID), steps)
		if err != nil {
			s.logStoreError(err)
			answered = false
			continue
		}
		for _, number := range doubted {
			if step := partitions[number]; s.stored.doubt(number, step.storedOffset) {
				if inDoubt[topicID] == nil {
					inDoubt[topicID] = progress{}
				}
				inDoubt[topicID][number] = step
			}
			delete(partitions, number)
		}
		s.stored.noteSaved(partitions)
	}
	return inDoubt, answered
}

// doubt reports whether the member still reads the partition. If not, it gives up the progress that was not saved.
func (o *storedOffsets) doubt(number int32, p *storedOffset) (assigned bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if p.left {
		p.next.Store(p.saved)
	}
	return !p.left && o.partitions[number] == p
}

func (s *groupSubscription) storedTopic(topicID string) offsets.Topic {
	return offsets.Topic{Consumer: s.config.ConsumerGroup, Name: s.topic, ID: topicID}
}

func unsupported(err error) bool { return errors.Is(err, errors.ErrUnsupported) }
