// Package compat tests that programs and files made for the released version keep working.
//
// The tests use public interfaces only. The release wrote the files in testdata: see
// testdata/record. If a test fails, change the code, not the files.
package compat

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

var record = flag.Bool("record", false, "write the fixtures; only for testdata/record")

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// released returns the lines of a fixture. With -record, it writes the current ones first.
func released(t *testing.T, name string, current []string) []string {
	t.Helper()
	name = filepath.Join("testdata", name)
	if *record {
		check(t, os.WriteFile(name, []byte(strings.Join(current, "\n")+"\n"), 0o666))
	}
	text, err := os.ReadFile(name)
	check(t, err)
	return strings.Split(strings.TrimSuffix(string(text), "\n"), "\n")
}

// same compares lines with a fixture.
func same(t *testing.T, name string, got []string) {
	t.Helper()
	want := released(t, name, got)
	if len(got) != len(want) {
		t.Errorf("%s: %d lines, and the release has %d", name, len(got), len(want))
	}
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			t.Fatalf("%s:%d:\n     now: %s\nreleased: %s", name, i+1, got[i], want[i])
		}
	}
}

// copyOf returns a copy of a folder in testdata, which the test may change.
func copyOf(t *testing.T, name string) string {
	t.Helper()
	dir := t.TempDir()
	check(t, os.CopyFS(dir, os.DirFS(filepath.Join("testdata", name))))
	return dir
}
