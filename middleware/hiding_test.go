package middleware_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	wmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

// standardError returns what loggers that run creates write to standard error.
func standardError(t *testing.T, run func()) string {
	t.Helper()
	file, err := os.Create(filepath.Join(t.TempDir(), "stderr"))
	require.NoError(t, err)
	defer func(before *os.File) { os.Stderr = before }(os.Stderr)
	os.Stderr = file
	run()
	require.NoError(t, file.Close())
	written, err := os.ReadFile(file.Name())
	require.NoError(t, err)
	return string(written)
}

func TestIgnoreErrorsAndDuplicatorAfterDedupAreLoggedAndAccepted(t *testing.T) {
	db := testkit.DB(t)
	for name, m := range map[string]message.HandlerMiddleware{
		"IgnoreErrors": wmiddleware.NewIgnoreErrors([]error{errFailed}).Middleware, "Duplicator": wmiddleware.Duplicator,
	} {
		logger := &testkit.Log{}
		dedup := middleware.Dedup{DB: db, Logger: logger}.Middleware
		m(dedup(withoutEvents(write)))
		require.Empty(t, logger.Errors(""))
		dedup(m(withoutEvents(write)))
		require.Contains(t, strings.Join(logger.Errors(""), ""), "move "+name+" before Dedup")

		require.Empty(t, standardError(t, func() { require.NoError(t, middleware.CheckOrder(m, dedup)) }))
		logged := standardError(t, func() { require.NoError(t, middleware.CheckOrder(dedup, wmiddleware.Recoverer, m)) })
		require.Contains(t, logged, "move "+name+" before Dedup")
	}
}
