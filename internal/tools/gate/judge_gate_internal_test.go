//go:build gate

package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// run runs the gate on a module of one package that has the given tests.
func run(t *testing.T, tests string) (status int, said, flaky string) {
	t.Helper()
	t.Chdir(t.TempDir())
	t.Setenv("GOFLAGS", "") // those of the run that this test is part of
	require.NoError(t, os.WriteFile("go.mod", []byte("module example\n\ngo 1.27\n"), 0o600))
	require.NoError(t, os.WriteFile("example_test.go", []byte("package example\n\n"+tests), 0o600))
	require.NoError(t, os.MkdirAll(filepath.Dir(guaranteesPage), 0o700))
	require.NoError(t, os.WriteFile(guaranteesPage, []byte("| Nothing lost | `TestNothingIsLost`, `TestSometimesLonger` |"), 0o600))
	file := filepath.Join(t.TempDir(), "flaky.txt")
	var out bytes.Buffer
	status = gate(t.Context(), []string{"./..."}, file, &out)
	reported, err := os.ReadFile(file)
	if !os.IsNotExist(err) {
		require.NoError(t, err)
	}
	return status, out.String(), string(reported)
}

// secondTime is code that fails the first time and passes the second.
const secondTime = `
import ("os"; "testing")

func onlyTheSecondTime(t *testing.T, fail func()) {
	if _, err := os.Stat("been-here"); err == nil {
		t.Log("this time it works")
		return
	}
	if err := os.WriteFile("been-here", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	fail()
}
`

func TestAFailureThatDoesNotComeBackIsReportedAsFlakyAndPasses(t *testing.T) {
	status, said, flaky := run(t, secondTime+`
func TestSometimes(t *testing.T) { onlyTheSecondTime(t, func() { t.Fatal("the broker was slow") }) }
func TestAlways(t *testing.T)    { println("panic: in a child process, on purpose") }`)
	require.Zero(t, status, said)
	require.Contains(t, flaky, "FLAKY example TestSometimes")
	require.Contains(t, flaky, "the broker was slow")
	require.Contains(t, flaky, "this time it works")
	require.NotContains(t, flaky, "TestAlways")
	require.Contains(t, said, flaky)
}

func TestACrashOrALeakHasNoSecondChance(t *testing.T) {
	for name, c := range map[string]struct{ code, reason string }{
		"panic":              {`panic("cut short")`, "it crashed"},
		"goroutine":          {`go func() { var p *int; *p = 1 }(); select {}`, "it crashed"},
		"child process":      {`t.Fatal("its log:\nfatal error: concurrent map writes")`, "it crashed"},
		"exit":               {`os.Exit(1)`, "failed outside its tests"},
		"leak within a test": {`t.Fatal("found unexpected goroutines")`, "it leaked goroutines"},
	} {
		t.Run(name, func(t *testing.T) {
			status, said, flaky := run(t, secondTime+`
func TestFlakyBefore(t *testing.T) { if os.Mkdir("flaked", 0o700) == nil { t.Fail() } }
func TestSometimes(t *testing.T)   { onlyTheSecondTime(t, func() { `+c.code+` }) }`)
			require.Equal(t, 1, status, said)
			require.Contains(t, said, c.reason)
			require.NotContains(t, flaky, "TestSometimes")
		})
	}
}

func TestAFailureAfterTheLastTestHasNoSecondChance(t *testing.T) {
	status, said, _ := run(t, secondTime+`
func TestMain(m *testing.M) { m.Run(); if os.Mkdir("leaked", 0o700) == nil { os.Exit(1) } }
func TestSound(t *testing.T) {}`)
	require.Equal(t, 1, status)
	require.NotContains(t, said, "runs again")
}

func TestATestOfAGuaranteeHasNoSecondChance(t *testing.T) {
	status, said, _ := run(t, secondTime+`
func TestNothingIsLost(t *testing.T) { t.Run("part", func(t *testing.T) { onlyTheSecondTime(t, func() { t.Fatal("timed out") }) }) }`)
	require.Equal(t, 1, status)
	require.Contains(t, said, "example TestNothingIsLost: it checks a guarantee")
	require.NotContains(t, said, "runs again")
}

func TestTheGateFindsTheGuaranteesOfThisRepository(t *testing.T) {
	tests, err := guaranteeTests()
	require.NoError(t, err)
	require.Contains(t, tests, "TestAKillLosesNothingAndAKeyEndsWithItsNewestEvent")
}

func TestWhatFailsTwiceFails(t *testing.T) {
	status, said, flaky := run(t, `
import "testing"

func TestBroken(t *testing.T) { t.Run("part", func(t *testing.T) { t.Fatal("wrong") }) }
func TestSound(t *testing.T)  {}`)
	require.Equal(t, 1, status)
	require.Contains(t, said, "example TestBroken failed twice")
	require.Empty(t, flaky)
}

func TestABrokenPromiseHasNoSecondChance(t *testing.T) {
	status, said, _ := run(t, secondTime+`
func TestOrder(t *testing.T) { onlyTheSecondTime(t, func() { t.Fatal("`+testkit.Broken+`: 2 before 1") }) }`)
	require.Equal(t, 1, status)
	require.Contains(t, said, "example TestOrder: "+testkit.Broken)
	require.NotContains(t, said, "runs again")
}

func TestAReportOfTheRaceDetectorHasNoSecondChance(t *testing.T) {
	status, said, _ := run(t, secondTime+`
func TestRace(t *testing.T) { onlyTheSecondTime(t, func() { t.Fatal("WARNING: DATA RACE") }) }`)
	require.Equal(t, 1, status)
	require.Contains(t, said, "the race detector has found something")
	require.NotContains(t, said, "runs again")
}

func TestCodeThatDoesNotCompileFailsAndSaysWhy(t *testing.T) {
	status, said, _ := run(t, `func broken() { return 1 }`)
	require.Equal(t, 1, status)
	require.Contains(t, said, "too many return values")
	require.NotContains(t, said, "runs again")
}

func TestManyFailuresAreNoCoincidence(t *testing.T) {
	tests := "import \"testing\"\n"
	for _, name := range "ABCDEFGHIJK" {
		tests += "func Test" + string(name) + "(t *testing.T) { t.Fail() }\n"
	}
	status, said, _ := run(t, tests)
	require.Equal(t, 1, status)
	require.Contains(t, said, "11 tests failed")
	require.NotContains(t, said, "runs again")
}

func TestARunWithoutTestsFails(t *testing.T) {
	status, said, _ := run(t, "")
	require.Equal(t, 1, status)
	require.Contains(t, said, "no test ran")
}

func TestAPromiseMarksItsFailures(t *testing.T) {
	recorded := &recorder{TB: t}
	require.Equal(testkit.Promise(recorded), []int{1, 2}, []int{2, 1})
	require.Contains(t, recorded.said, testkit.Broken)
	require.NotEmpty(t, defect(recorded.said))
}

// recorder is a testing.TB that stores failure messages without stopping the test.
type recorder struct {
	testing.TB
	said string
}

func (r *recorder) Errorf(format string, args ...any) { r.said += fmt.Sprintf(format, args...) }
func (r *recorder) FailNow()                          {}
