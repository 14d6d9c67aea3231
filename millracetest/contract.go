package millracetest

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/millrace-go/millrace/handlers"
)

// Contract fails the test if the payload of a declaration has lost a field, or has changed a field's type, without a higher Version.
// It also fails if Version was raised and an upcaster is missing. It needs no database.
//
// It compares with testdata/contracts/TYPE.json, which you commit. It writes that file when it is missing, and when you have added a
// field or a version. Under CI=true it fails instead, because a field that is not recorded is not guarded.
//
// For JSON it records names and JSON types, and for protobuf field numbers and kinds. With a Codec of your own, it records the Go
// type as if it were JSON. Of a type that marshals itself, it records only the name.
func Contract[T any](t testing.TB, declared handlers.Event[T]) {
	t.Helper()
	if err := checkContract(declared, os.Getenv("CI") != "true"); err != nil {
		t.Errorf("millracetest: contract of %s: %v", declared.Type, err)
	}
}

// contract has the shape of each recorded version.
type contract map[int]shape

func checkContract[T any](declared handlers.Event[T], mayWrite bool) error {
	if err := declared.Validate(); err != nil {
		return err
	}
	file := filepath.Join("testdata", "contracts", url.QueryEscape(declared.Type)+".json")
	recorded, err := readContract(file)
	if err != nil {
		return err
	}
	version, now := cmp.Or(declared.Version, 1), shapeOf(reflect.TypeFor[T]())
	if versions := slices.Sorted(maps.Keys(recorded)); len(versions) > 0 {
		if newest := versions[len(versions)-1]; newest > version {
			return fmt.Errorf("Version is %d, but %s has version %d: events of that version would become dead letters", version, file, newest)
		}
		for from := versions[0]; from < version; from++ {
			if declared.Upcasters[from] == nil {
				return fmt.Errorf("Upcasters[%d] is missing: add it, or remove version %[1]d from %s once no such event is left", from, file)
			}
		}
	}
	if broken := now.breaks(recorded[version]); len(broken) > 0 {
		return fmt.Errorf("%s: undo that, or set Version to %d and add an upcaster", strings.Join(broken, "; "), version+1)
	}
	switch {
	case maps.Equal(recorded[version], now):
		return nil
	case !mayWrite:
		return fmt.Errorf("%s lacks a field or version: run this test without CI=true, and commit the file", file)
	}
	recorded[version] = now
	return writeContract(file, recorded)
}

func readContract(file string) (contract, error) {
	content, err := os.ReadFile(file) //nolint:gosec // a file of the test's own package
	if errors.Is(err, fs.ErrNotExist) {
		return contract{}, nil
	}
	if err != nil {
		return nil, err
	}
	var recorded contract
	if err := json.Unmarshal([]byte(stableNames(strings.TrimPrefix(string(content), "\ufeff"))), &recorded); err != nil || recorded == nil {
		return nil, fmt.Errorf("%s is damaged, so restore it from version control: %w", file, cmp.Or(err, errors.New("it holds null")))
	}
	return recorded, nil
}

func writeContract(file string, c contract) error {
	content, err := json.MarshalIndent(c, "", "  ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil { //nolint:gosec // source files
		return err
	}
	return os.WriteFile(file, append(content, '\n'), 0o644) //nolint:gosec // source files
}
