//go:build gate

package outbox_test

import (
	"database/sql"
	"fmt"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/outbox"
)

func TestLongListsKeepTheirOrder(t *testing.T) {
	t.Parallel()
	eachDriver(t, func(t *testing.T, db *sql.DB) {
		var msgs []*message.Message
		var want []string
		for i := range 250 {
			msgs = append(msgs, event.New("t", make([]byte, i%3*50_000), event.WithID(fmt.Sprintf("e%03d", i)), event.Aggregate("order", "1", int64(i+1))))
			want = append(want, msgs[i].UUID)
		}
		write(t, db, func(p *outbox.Publisher) error { return p.Publish("orders", msgs[:120]...) })
		write(t, db, func(p *outbox.Publisher) error {
			conflicts, err := p.PublishNew("orders", msgs[110:]...)
			require.Len(t, conflicts, 10)
			return err
		})
		require.Equal(t, strings.Join(want, " "), writtenIDs(t, db))
	})
}
