package login

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTokenIsRenewedEarlyAndOutlastsAFailingSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failure error
		fetches := 0
		read := cached(func(context.Context) (string, time.Duration, error) {
			fetches++
			return fmt.Sprint(fetches), 100 * time.Second, failure
		})
		after := func(seconds int) string {
			<-time.After(time.Duration(seconds) * time.Second)
			token, err := read(t.Context())
			if err != nil {
				return err.Error()
			}
			return token
		}
		require.Equal(t, []string{"1", "1", "2"}, []string{after(0), after(49), after(1)})
		failure = errors.New("down")
		require.Equal(t, []string{"2", "down", "down"}, []string{after(60), after(40), after(1)})
		failure = nil
		require.Equal(t, "5", after(1))
	})
}
