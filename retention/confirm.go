package retention

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"

	"github.com/millrace-go/millrace/internal/process/guard"
)

// selection names the events and inbox rows that a plan has chosen. A nil selection names nothing, and allows everything.
type selection struct {
	sum    uint64
	places map[uint64]struct{} // nil if no change follows, so that a dry run needs no memory for each row
}

func newSelection(dry bool) *selection {
	if dry {
		return &selection{}
	}
	return &selection{places: map[uint64]struct{}{}}
}

// add adds a row. Its name is the same in every process, and its place is how the change will know it.
func (s *selection) add(name, place string) {
	if s == nil {
		return
	}
	s.sum += hash(name)
	if s.places != nil {
		s.places[hash(place)] = struct{}{}
	}
}

func (s *selection) allows(place string) bool {
	if s == nil {
		return true
	}
	_, has := s.places[hash(place)]
	return has
}

func hash(text string) uint64 {
	sum := sha256.Sum256([]byte(text))
	return binary.BigEndian.Uint64(sum[:])
}

// passConfirmed plans a pass, asks Config.Confirm, and then deletes only planned events and inbox rows.
func (c *Cleaner) passConfirmed(ctx context.Context, kind passKind, work func(*pass, context.Context) error) (Result, error) {
	chosen := newSelection(kind.dry)
	plan, err := c.passAlone(ctx, passKind{dry: true, asOf: kind.asOf, planned: chosen}, work)
	if err == nil {
		digest := fmt.Sprint(plan.Deleted, chosen.sum)
		if err = guard.Call(c.logger, "Confirm", func() error { return c.config.Confirm(plan, digest) }); err != nil {
			err = fmt.Errorf("retention: %w", err)
		}
	}
	switch {
	case kind.dry:
		return plan, err
	case err != nil:
		return newResult(), err
	}
	kind.asOf, kind.only = plan.AsOf, chosen
	return c.passAlone(ctx, kind, work)
}
