package command

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/internal/database/eventlog"
)

// besideKafka limits the question for the broker if Kafka's address is given, because some commands then work without the database.
const besideKafka = 2 * time.Second

// asksFirst reports whether the stored broker decides which services the command gets.
func (n Need) asksFirst() bool { return (n.Kafka || n.Alone || n.AnyBroker) && !n.AsSet && !n.Start }

// askForBroker calls followBroker before the command has opened its database.
func (a *App) askForBroker(ctx context.Context, c *config.Config, n Need) error {
	if !n.asksFirst() || c.DatabaseURL == "" {
		return nil
	}
	limit := DialTimeout
	if len(c.Kafka.Brokers) > 0 {
		limit = besideKafka
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	db, err := OpenDatabase(ctx, *c)
	if err == nil {
		defer db.Close()
		err = a.followBroker(ctx, db, c)
	}
	if err != nil {
		return fmt.Errorf("The database could not say whether it is the broker: %w", err)
	}
	return nil
}

// followBroker replaces the setting with the broker that the database has stored. The setting counts until one is stored.
func (a *App) followBroker(ctx context.Context, db *sql.DB, c *config.Config) error {
	inUse, err := eventlog.InUse(ctx, db, c.Schema)
	if inUse {
		c.Broker, c.Kafka.Brokers = config.PostgresBroker, nil
	}
	if err != nil || inUse || c.Broker != config.PostgresBroker {
		return err
	}
	open, err := eventlog.Undecided(ctx, db, c.Schema)
	if err == nil && !open {
		c.Broker, a.overruled = "kafka", true
		a.Say("warning: broker is set to postgres, but this outbox uses another broker. Remove that setting.")
	}
	return err
}

// InsistOnKafka overrules the setting broker, for a command that needs Kafka while the settings still name PostgreSQL.
func (a *App) InsistOnKafka(cmd *cobra.Command) error {
	a.overruled = true
	return cmd.Flags().Set("broker", "kafka")
}

// needsKafka reports whether the command needs Kafka with this broker. It fails if the command cannot work with it.
func (a *App) needsKafka(c config.Config, n Need) (bool, error) {
	alone, other := c.Broker == config.PostgresBroker, c.Broker == config.OtherBroker && !n.Start
	switch {
	case !n.Kafka:
		return false, nil
	case alone && !n.worksAlone():
		return false, Usage(errors.New("this command works on Kafka's topics, but PostgreSQL is the broker"))
	case alone && n.Start && a.kafkaGiven:
		return false, Usage(errors.New("--kafka starts a Kafka, but broker is set to postgres: remove one of them"))
	case other && !n.AnyBroker:
		return false, Usage(errors.New(`this command needs Kafka, but the setting broker is "other". ` +
			`Relay and consume in your own program, with pipeline.Config.Transport. With "run", leave out the role relay`))
	}
	return !alone && !other, nil
}

func (n Need) worksAlone() bool { return n.Alone || n.AnyBroker || n.AsSet }

// otherBrokers names the settings with which the command needs no Kafka. It returns nil if there are none.
func (a *App) otherBrokers(n Need) (hints error) {
	if n.worksAlone() && !a.overruled {
		hints = errors.New("If PostgreSQL is your broker, set MILLRACE_BROKER=postgres.")
	}
	if n.AnyBroker {
		hints = errors.Join(hints, errors.New("For a broker such as NATS, set MILLRACE_BROKER=other."))
	}
	return hints
}
