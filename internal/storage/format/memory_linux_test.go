//go:build !race

package format_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/shardfeed/shardfeed/internal/platform/memory"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/csv"
	"github.com/shardfeed/shardfeed/internal/storage/format/internal/parttest"
	"github.com/shardfeed/shardfeed/internal/storage/format/json"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

const childVariable = "IS_MEMORY_TEST_CHILD"

// limitAddressSpace lowers ulimit -v to extra bytes more than the process uses, until restore is called.
func limitAddressSpace(t *testing.T, extra uint64) (restore func()) {
	var pages uint64
	var old, got syscall.Rlimit
	_, err := fmt.Sscan(parttest.Content(t, "/proc/self/statm"), &pages)
	if err := errors.Join(err, syscall.Getrlimit(syscall.RLIMIT_AS, &old)); err != nil {
		t.Fatal(err)
	}
	lower := syscall.Rlimit{Cur: pages*uint64(os.Getpagesize()) + extra, Max: old.Max}
	if syscall.Setrlimit(syscall.RLIMIT_AS, &lower) != nil || syscall.Getrlimit(syscall.RLIMIT_AS, &got) != nil || got != lower {
		t.Skip("cannot set ulimit -v, as in an emulator")
	}
	return func() {
		if err := syscall.Setrlimit(syscall.RLIMIT_AS, &old); err != nil {
			t.Fatal(err)
		}
	}
}

// Inputs that need more memory than ulimit -v leaves cause an error, and are read once the limit is raised.
func TestInputsThatExceedTheAddressSpace(t *testing.T) {
	long.Test(t)
	if os.Getenv(childVariable) == "" { // the heap that other tests leave behind would have room for the inputs
		limitAddressSpace(t, 1<<30)()
		child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$", "-test.v")
		child.Env = append(os.Environ(), childVariable+"=1")
		if output, err := child.CombinedOutput(); err != nil || !strings.Contains(string(output), "--- PASS") {
			t.Fatalf("%v: %s", err, output)
		}
		return
	}
	const row = "{\"a\":1}\n"
	frame := func(windowLog byte) string { // a frame with one uncompressed block
		return "\x28\xb5\x2f\xfd\x00" + string([]byte{(windowLog - 10) << 3, byte(len(row))<<3 | 1, 0, 0}) + row
	}
	const numbers = 6 << 20
	dir := t.TempDir()
	parttest.Write(t, dir,
		"window.jsonl.zst", strings.Repeat(frame(10), 10)+frame(29),
		"columns.csv", strings.Repeat(strings.Repeat("1,", 59_999)+"1\n", 2),
		"list.jsonl", `{"a":[`+strings.Repeat("1,", numbers-1)+"1]}\n")
	tests := []struct {
		file          string
		format        *format.Format
		message       string
		columns, size int // the number of columns, and the bytes in the first one
	}{
		{"window.jsonl.zst", json.Lines(), "zstd window: about 512 MiB of memory is needed", 1, 11 * 8},
		{"columns.csv", csv.Format, "60000 columns: about 293 MiB of memory is needed", 60_000, 2 * 8},
		{"list.jsonl", json.Lines(), "6291456 numbers in one row: about 288 MiB of memory is needed", 1, numbers * 8},
	}
	read := func(f *format.Format, name string) ([]format.Column, error) {
		parts, err := parttest.Open(f, filepath.Join(dir, name), format.Options{})
		if err != nil {
			return nil, err
		}
		return parttest.ReadAll(parts)
	}
	restore := limitAddressSpace(t, 200<<20)
	for _, test := range tests {
		if _, err := read(test.format, test.file); !errors.Is(err, memory.ErrInsufficient) || !strings.Contains(err.Error(), test.message) {
			t.Errorf("%s: error = %v, want %q", test.file, err, test.message)
		}
	}
	restore()
	for _, test := range tests {
		columns, err := read(test.format, test.file)
		if err != nil || len(columns) != test.columns || len(columns[0].Data) != test.size {
			t.Errorf("%s: got %d columns and error %v after raising the limit", test.file, len(columns), err)
		}
	}
}

func TestRowIsNotSkippedForLackOfMemory(t *testing.T) {
	rows := format.NewRows("a.jsonl", nil)
	mode := format.Mode{Skip: func(*format.RowError) error { return nil }}
	if err := rows.Skip(t.Context(), mode, rows.ErrAt(1, memory.ErrInsufficient)); !errors.Is(err, memory.ErrInsufficient) {
		t.Errorf("Skip returned %v", err)
	}
}
