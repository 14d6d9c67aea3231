package pipeline_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	wmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/millracetest"
	"github.com/millrace-go/millrace/pipeline"
	"github.com/millrace-go/millrace/router"
)

func TestCheckOrderKnowsTheMiddlewareOfAPipelineARouterAndAKit(t *testing.T) {
	t.Parallel()
	for _, transaction := range []message.HandlerMiddleware{
		new(pipeline.Pipeline).Middleware, new(router.Router).Middleware, new(millracetest.Kit).Middleware,
	} {
		for _, m := range []message.HandlerMiddleware{wmiddleware.Duplicator, wmiddleware.NewIgnoreErrors(nil).Middleware, wmiddleware.Retry{}.Middleware} {
			require.ErrorIs(t, middleware.CheckOrder(transaction, m), middleware.ErrOrder)
			require.NoError(t, middleware.CheckOrder(m, transaction, wmiddleware.Recoverer))
		}
	}
}
