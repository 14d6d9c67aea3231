package command

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/millrace-go/millrace/internal/format/usertext"
)

// keywordFlags take words from a fixed list, so their case means nothing. A command's name in front limits an entry to that command.
var keywordFlags = []string{
	"output", "kafka", "roles", "for", "state", "class", "error-class", "kind", "case", "driver", "watermark", "aggregate-version", "consume from",
	"audit action", "steady systems", "steady workloads",
}

// readAsTyped makes every flag of a command tree read its name and value through package usertext.
func readAsTyped(cmd *cobra.Command) {
	if !cmd.HasParent() {
		cmd.SetGlobalNormalizationFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
			return pflag.NormalizedName(strings.ReplaceAll(usertext.Name(name), "_", "-"))
		})
	}
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		keyword := slices.Contains(keywordFlags, f.Name) || slices.Contains(keywordFlags, cmd.Name()+" "+f.Name)
		if f.Value.Type() == "string" && !keyword {
			return
		}
		f.Value = typedValue{f.Value, keyword, strings.HasSuffix(f.Name, "bytes") || f.Name == "payload"}
		if f.DefValue == "0s" || f.DefValue == "[]" {
			f.DefValue = "" // pflag leaves these defaults out of the help only for its own types
		}
	})
	for _, child := range cmd.Commands() {
		readAsTyped(child)
	}
}

// typedValue rewrites a value into the spelling that pflag reads.
type typedValue struct {
	pflag.Value
	keyword, size bool
}

func (v typedValue) Set(text string) (err error) {
	if v.keyword {
		text = usertext.Word(text)
	}
	var value any = text
	switch v.Type() {
	case "duration":
		value, err = usertext.Duration(text)
	case "int", "int32", "int64":
		if v.size {
			value, err = usertext.Size(text)
		} else if value, err = usertext.Whole(text); err != nil {
			err = fmt.Errorf("use a number: %w", err)
		}
	case "float64":
		value, err = usertext.Number(text)
	case "bool":
		if b, err := usertext.Bool(text); err == nil { // otherwise pflag refuses the text
			value = b
		}
	case "stringSlice":
		value = v.list(text)
	}
	if err != nil {
		return err
	}
	if text = fmt.Sprint(value); v.overflows(text) {
		return errors.New("the number is too large")
	}
	return v.Value.Set(text)
}

// overflows reports whether the flag's type cannot hold the number. pflag would only say that it is no integer.
func (v typedValue) overflows(number string) bool {
	var err error
	switch v.Type() {
	case "int32":
		_, err = strconv.ParseInt(number, 0, 32)
	case "uint64":
		_, err = strconv.ParseUint(number, 0, 64)
	}
	return errors.Is(err, strconv.ErrRange)
}

// list drops the spaces around commas. Names of files and groups may contain spaces, and quoted items stay as they are.
func (v typedValue) list(text string) string {
	if v.keyword {
		return strings.Join(usertext.List(text), ",")
	}
	if strings.Contains(text, `"`) || !strings.Contains(text, ",") {
		return text
	}
	items := strings.Split(text, ",")
	for i := range items {
		items[i] = strings.TrimSpace(items[i])
	}
	return strings.Join(items, ",")
}
