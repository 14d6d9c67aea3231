package guides

import (
	"database/sql"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
)

func TestRepositoriesFindTheTransactionOfTheAttempt(t *testing.T) {
	tx, msg := new(sql.Tx), message.NewMessage("1", nil)
	msg.SetContext(event.ContextWithTx(t.Context(), tx))
	var shared any
	_, err := ShareTransaction(func(msg *message.Message) ([]*message.Message, error) {
		shared = msg.Context().Value(txKey{})
		return nil, nil
	})(msg)
	require.NoError(t, err)
	require.Same(t, tx, shared)
	require.Nil(t, msg.Context().Value(txKey{}))
}
