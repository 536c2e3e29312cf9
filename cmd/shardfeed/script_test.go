package main

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/shardfeed/shardfeed/internal/platform/portable"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// TestScripts runs the scripts in testdata/script. In addition to testscript's built-in commands, they can use:
//
//	digests NAME                  compare the digests of a dataset with expected.json
//	exits N PROGRAM ARGUMENT…     run a program that must exit with status N
//	idx FILE BYTES DIM…           write an IDX file that contains BYTES uint8 values
func TestScripts(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("testdata/script/*.txtar")
	if err != nil {
		t.Fatal(err)
	}
	isBenchmark := func(file string) bool { return strings.HasPrefix(filepath.Base(file), "bench") }
	files = long.Pick(t, files, slices.DeleteFunc(slices.Clone(files), isBenchmark))
	if raceEnabled { // see TestMain
		files = []string{"testdata/script/verify.txtar", "testdata/script/benchdata.txtar", "testdata/script/several.txtar"}
	}
	testscript.Run(t, testscript.Params{
		Files: files,
		Cmds:  map[string]func(*testscript.TestScript, bool, []string){"exits": runAndCheckExitStatus, "idx": writeIDX, "digests": checkDigests},
		Setup: func(env *testscript.Env) error {
			dir, err := filepath.Abs("../../internal/storage/testdata/huggingface")
			env.Setenv(testenv.IsolatedVariable, "1")
			env.Setenv("GORACE", os.Getenv("GORACE"))
			env.Setenv("SHARDFEED_TOKEN", os.Getenv("SHARDFEED_TOKEN"))
			env.Setenv("GOGC", os.Getenv("GOGC"))
			env.Setenv("SHARDFEED_CACHE", filepath.Join(env.WorkDir, ".cache")) // scripts have no home directory
			env.Setenv("SLASHWORK", filepath.ToSlash(env.WorkDir))              // $WORK as it appears in messages
			env.Setenv(portable.Variable, os.Getenv(portable.Variable))
			env.Setenv("DATASETS", dir)
			env.Setenv("IMAGES", filepath.Join(filepath.Dir(dir), "..", "format", "testdata", "images"))
			return err
		},
	})
}

// checkDigests implements the "digests" script command. It compares the column digests printed by "shardfeed inspect"
// with reference digests computed using Hugging Face datasets.
func checkDigests(ts *testscript.TestScript, _ bool, args []string) {
	dir := ts.Getenv("DATASETS")
	ts.Check(ts.Exec("shardfeed", "inspect", "--json", "--digest", filepath.Join(dir, args[0])))
	var got struct {
		Rows    int
		Columns []struct{ Name, SHA256 string }
	}
	ts.Check(json.Unmarshal([]byte(ts.ReadFile("stdout")), &got))
	var sets map[string]struct {
		Rows    int
		Columns map[string]string
	}
	ts.Check(json.Unmarshal([]byte(ts.ReadFile(filepath.Join(dir, "expected.json"))), &sets))
	want := sets[args[0]]
	if got.Rows != want.Rows || len(got.Columns) != len(want.Columns) {
		ts.Fatalf("%d rows of %d columns, want %d of %d", got.Rows, len(got.Columns), want.Rows, len(want.Columns))
	}
	for _, c := range got.Columns {
		if c.SHA256 != want.Columns[c.Name] {
			ts.Fatalf("%s: SHA-256 %s, want %s", c.Name, c.SHA256, want.Columns[c.Name])
		}
	}
}

// runAndCheckExitStatus implements the "exits" script command, which runs a program and checks its exit status.
func runAndCheckExitStatus(ts *testscript.TestScript, negated bool, args []string) {
	if negated || len(args) < 2 {
		ts.Fatalf("usage: exits N PROGRAM ARGUMENT…")
	}
	status := 0
	if err := ts.Exec(args[1], args[2:]...); err != nil {
		exit, ok := errors.AsType[*exec.ExitError](err)
		if !ok {
			ts.Fatalf("%v", err)
		}
		status = exit.ExitCode()
	}
	if strconv.Itoa(status) != args[0] {
		ts.Fatalf("exit status %d, want %s", status, args[0])
	}
}

// writeIDX implements the "idx" script command, which writes a file in MNIST's IDX format.
func writeIDX(ts *testscript.TestScript, negated bool, args []string) {
	if negated || len(args) < 3 {
		ts.Fatalf("usage: idx FILE BYTES DIM…")
	}
	var n []int
	for _, a := range args[1:] {
		d, err := strconv.Atoi(a)
		ts.Check(err)
		n = append(n, d)
	}
	ts.Check(os.WriteFile(ts.MkAbs(args[0]), makeIDXFile(n[0], n[1:]...), 0o666))
}

func makeIDXFile(numValues int, dims ...int) []byte {
	b := []byte{0, 0, 8, byte(len(dims))}
	for _, d := range dims {
		b = binary.BigEndian.AppendUint32(b, uint32(d))
	}
	for k := range numValues {
		b = append(b, byte(k))
	}
	return b
}
