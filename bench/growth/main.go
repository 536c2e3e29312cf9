//go:build unix

// Command growth checks that the cost of reading a data set follows its size:
//
//	go run ./bench/growth
//
// For JSON lines, CSV and Parquet, it reads a table, and one with ten times the rows, columns,
// keys or files. Each is read by a new process with an empty cache. It prints the ratios of CPU
// time and peak memory, and fails if one is above 12.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
)

const maxRatio = 12

// size describes a table. If keys isn't 0, each row also has a map with one of that many keys.
type size struct{ rows, columns, keys, files int }

var cases = []struct {
	name  string
	sizes [2]size
}{
	{"rows", [2]size{{100_000, 8, 0, 1}, {1_000_000, 8, 0, 1}}},
	{"columns", [2]size{{200, 900, 0, 1}, {200, 9000, 0, 1}}},
	{"keys", [2]size{{20_000, 1, 20_000, 1}, {200_000, 1, 200_000, 1}}},
	{"files", [2]size{{100, 8, 0, 300}, {100, 8, 0, 3000}}},
}

var (
	only   = flag.String("only", "", "run the cases whose name has this text, such as csv/ or /keys")
	runs   = flag.Int("runs", 5, "how often to read each table; the lowest cost counts")
	python = flag.String("python", "python3", "a Python with pyarrow, which writes the Parquet files")
	step   = flag.String("step", "", "internal: write or read one table")
)

func main() {
	flag.Parse()
	var err error
	if *step == "" {
		err = compare()
	} else {
		err = child(*step, flag.Arg(0), flag.Arg(1), flag.Arg(2))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "growth:", err)
		os.Exit(1)
	}
}

func compare() error {
	var failed []error
	count := 0
	for _, format := range []string{"jsonl", "csv", "parquet"} {
		for _, c := range cases {
			name := format + "/" + c.name
			if !strings.Contains(name, *only) || *runs < 1 {
				continue
			}
			var seconds, megabytes [2]float64
			for i, s := range c.sizes {
				var err error
				if seconds[i], megabytes[i], err = measure(format, s); err != nil {
					return fmt.Errorf("%s: %w", name, err)
				}
			}
			time, memory := seconds[1]/seconds[0], megabytes[1]/megabytes[0]
			fmt.Printf("%-16s CPU time %6.3f s → %6.3f s %5.1f ×    memory %4.0f MB → %4.0f MB %5.1f ×\n", name, seconds[0], seconds[1], time, megabytes[0], megabytes[1], memory)
			if count++; max(time, memory) > maxRatio {
				failed = append(failed, fmt.Errorf("%s costs more than %d times as much", name, maxRatio))
			}
		}
	}
	if count == 0 {
		return errors.New("no case was run: check -only and -runs")
	}
	return errors.Join(failed...)
}

// measure returns the CPU time and the peak memory of reading a table.
func measure(format string, s size) (seconds, megabytes float64, err error) {
	self, err := os.Executable()
	if err != nil {
		return 0, 0, err
	}
	dir, err := os.MkdirTemp("", "shardfeed-growth-")
	if err != nil {
		return 0, 0, err
	}
	defer os.RemoveAll(dir)
	run := func(step string) (*os.ProcessState, error) {
		cmd := exec.Command(self, "-python", *python, "-step", step, dir, format, fmt.Sprint(s.rows, s.columns, s.keys, s.files))
		cmd.Stderr = os.Stderr
		err := cmd.Run()
		return cmd.ProcessState, err
	}
	// A child inherits the peak memory of this process, which therefore writes nothing itself.
	if _, err := run("write"); err != nil {
		return 0, 0, err
	}
	seconds, megabytes = math.Inf(1), math.Inf(1)
	for range *runs {
		state, err := run("read")
		if err != nil {
			return 0, 0, err
		}
		peak := float64(state.SysUsage().(*syscall.Rusage).Maxrss)
		if runtime.GOOS != "darwin" {
			peak *= 1024
		}
		seconds, megabytes = min(seconds, (state.UserTime()+state.SystemTime()).Seconds()), min(megabytes, peak/1e6)
	}
	return seconds, megabytes, nil
}

// child writes or reads the table in dir.
func child(step, dir, format, sizes string) error {
	var s size
	if _, err := fmt.Sscan(sizes, &s.rows, &s.columns, &s.keys, &s.files); err != nil {
		return err
	}
	data := filepath.Join(dir, "data")
	if step == "write" {
		return write(data, format, s)
	}
	cache, err := os.MkdirTemp(dir, "cache")
	if err != nil {
		return err
	}
	table, err := shards.Open(data, shards.Options{Cache: cache})
	if err != nil {
		return err
	}
	defer table.Close()
	if table.Len() != s.rows*s.files || len(table.Columns()) != s.columns+min(s.keys, 1) {
		return fmt.Errorf("got %d rows and %d columns for %+v", table.Len(), len(table.Columns()), s)
	}
	samples := make([]int, 100)
	for first := 0; first < table.Len(); first += len(samples) {
		for i := range samples {
			samples[i] = first + i
		}
		b, err := table.Read(context.Background(), batch.Step{Samples: samples})
		if err != nil {
			return err
		}
		b.Release()
	}
	return nil
}
