//go:build full

package cli_test

import "testing"

func TestOneKindOfFiveThousandDeadLettersIsReplayed(t *testing.T) {
	t.Parallel()
	badDeploy(t, 5000, 500)
}
