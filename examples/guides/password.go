package guides

import (
	"context"
	"os"
	"path/filepath"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/millrace-go/millrace/pipeline"
)

// OpenWithPasswordFile opens a pipeline that reads the database's password for each login.
func OpenWithPasswordFile(ctx context.Context, databaseURL, passwordFile string, config pipeline.Config) (*pipeline.Pipeline, error) {
	config.BeforeConnect = func(_ context.Context, login *pgx.ConnConfig) error {
		password, err := os.ReadFile(filepath.Clean(passwordFile))
		login.Password = strings.TrimSpace(string(password))
		return err
	}
	return pipeline.Open(ctx, databaseURL, config, nil)
}
