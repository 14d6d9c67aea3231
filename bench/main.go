package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
)

// Exit codes, the same as those of the product.
const (
	codeError       = 1
	codeUsage       = 2
	codeTrouble     = 3 // a contender broke its promise
	codeInterrupted = 130
)

func main() {
	runIfChild()
	os.Exit(run(os.Args[1:]))
}

// runIfChild does not return if a comparison has started this process as one of its contenders.
func runIfChild() {
	if settings, is := os.LookupEnv(stockMarker); is {
		os.Exit(runChild(settings, forward))
	}
	if settings, is := os.LookupEnv(serviceMarker); is {
		os.Exit(runChild(settings, runService))
	}
}

func run(args []string) int {
	say := func(format string, args ...any) { fmt.Fprintf(os.Stderr, format+"\n", args...) }
	if len(args) > 0 && args[0] == "faults" {
		o, err := parseFaults(args[1:])
		if err != nil {
			return refuse(err)
		}
		return present(o.options, func(ctx context.Context) (report, error) { return compareFaults(ctx, o, say) })
	}
	if len(args) > 0 && parsers()[args[0]] != nil {
		o, err := parsers()[args[0]](args[1:])
		if err != nil {
			return refuse(err)
		}
		if o.trial != nil {
			return present(o.options, func(ctx context.Context) (report, error) { return comparePubSubs(ctx, o, say) })
		}
		return present(o.options, func(ctx context.Context) (report, error) { return compareQueues(ctx, o, say) })
	}
	o, err := parse(args)
	if err != nil {
		return refuse(err)
	}
	return present(o, func(ctx context.Context) (report, error) { return compare(ctx, o, say) })
}

// parsers has the timed comparisons that the first argument can name.
func parsers() map[string]func([]string) (queueOptions, error) {
	return map[string]func([]string) (queueOptions, error){
		"queues":     parseQueues,
		"ordered":    parseOrdered,
		"publish":    parsePubSub("publish", timeCalls, nameMillrace, nameSharded, nameSQL, nameKafka, nameAdapter, nameSQLOnPQ),
		"chain":      parsePubSub("chain", timeChain, nameMillrace, nameSharded, nameKafka, nameOutbox),
		"end-to-end": parseEndToEnd,
	}
}

// refuse returns the exit code for an error in the flags.
func refuse(err error) int {
	if errors.Is(err, flag.ErrHelp) {
		return 0
	}
	fmt.Fprintln(os.Stderr, err)
	return codeUsage
}

// report is the result of a comparison.
type report interface {
	show(out io.Writer) error
	trouble() bool
}

// present runs a comparison, shows and stores its report, and returns the exit code.
func present(o options, comparison func(context.Context) (report, error)) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	bounded, cancel := context.WithTimeout(ctx, o.timeout)
	defer cancel()
	results, err := comparison(bounded)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		if ctx.Err() != nil {
			return codeInterrupted
		}
		return codeError
	}
	shown := results.show(os.Stdout)
	if o.out != "" {
		content, err := json.MarshalIndent(results, "", "  ")
		if err == nil {
			err = os.WriteFile(o.out, append(content, '\n'), 0o644) //nolint:gosec // figures for everybody
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return codeError
		}
		fmt.Fprintf(os.Stderr, "Written to %s\n", o.out)
	}
	if shown != nil {
		fmt.Fprintln(os.Stderr, shown)
		return codeError
	}
	if results.trouble() {
		fmt.Fprintln(os.Stderr, "Events were lost, duplicated or out of order.")
		return codeTrouble
	}
	return 0
}

func parse(args []string) (options, error) {
	o := defaults()
	flags := flag.NewFlagSet("bench", flag.ContinueOnError)
	flags.IntVar(&o.stockEvents, "stock-events", o.stockEvents, "at most so many for the relays that send one by one, which is slow")
	flags.IntVar(&o.keys, "keys", o.keys, "aggregates that the events are spread across")
	err := o.parse(flags, args, append(o.contenders, nameSharded))
	return o, err
}

// parse adds the flags that all comparisons have, with the values of o as their defaults.
func (o *options) parse(flags *flag.FlagSet, args, known []string) error {
	names := strings.Join(o.contenders, ",")
	flags.IntVar(&o.events, "events", o.events, "events of each contender")
	flags.IntVar(&o.runs, "runs", o.runs, "how often the contenders take turns, at least 3 for medians that mean something")
	flags.StringVar(&o.out, "out", o.out, "file for the results as JSON, \"\" = none")
	flags.StringVar(&names, "contenders", names, "with commas between; any of "+strings.Join(known, ", "))
	flags.BoolVar(&o.embedded, "embedded-kafka", false, "use the embedded Kafka, whose figures mean nothing: to try the program out")
	flags.DurationVar(&o.timeout, "timeout", o.timeout, "give up after")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if flags.NArg() > 0 {
		return fmt.Errorf("unexpected %q", flags.Args())
	}
	o.contenders = strings.Split(names, ",")
	return o.validate(known)
}
