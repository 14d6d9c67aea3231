package command_test

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
)

func TestAnErrorRepeatsOnlyTheBeginningOfAnOversizeArgument(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	root := &cobra.Command{Use: "millrace", SilenceErrors: true, SilenceUsage: true, Run: func(*cobra.Command, []string) {}}
	root.Flags().Int("limit", 0, "")
	require.Equal(t, 2, (&command.App{Stdout: &out, Stderr: &out}).Execute(root, []string{"--limit=" + strings.Repeat("x", 10_000)}))
	require.Less(t, out.Len(), 1000)
	require.Contains(t, out.String(), "--help")
}
