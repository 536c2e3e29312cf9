// Command growth checks that the cost of reading a dataset grows linearly with its size:
//
//	go run ./cmd/shardfeed/internal/bench/growth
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
	"os"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/suite"
)

const maxRatio = 12

func main() {
	var g suite.Growth
	flag.StringVar(&g.Only, "only", "", "run only the cases whose name contains this text, such as csv/ or /keys")
	flag.IntVar(&g.Runs, "runs", 5, "number of times to read each table; the lowest cost is reported")
	flag.StringVar(&g.Python, "python", "python3", "Python interpreter used to write the Parquet files; requires pyarrow")
	child := flag.Bool("child", false, "internal: read one table")
	flag.Parse()
	var err error
	if *child {
		err = suite.Rank(context.Background())
	} else {
		err = check(g)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "growth:", err)
		os.Exit(1)
	}
}

func check(g suite.Growth) (failed error) {
	errNoCases := errors.New("no benchmark cases were run; check the -only and -runs flags")
	if g.Runs < 1 {
		return errNoCases
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	c := suite.Config{Measures: []string{"growth"}, Growth: g, Dir: os.TempDir(), Program: []string{self, "-child"}}
	var cpu suite.Result
	for r, err := range c.Run(context.Background()) {
		if err != nil {
			return err
		}
		if r.Unit == "s" {
			cpu = r
			continue
		}
		fmt.Printf("%-16s CPU time %6.3f s → %6.3f s %5.1f ×    memory %4.0f MB → %4.0f MB %5.1f ×\n",
			r.Workload, cpu.AgainstValue, cpu.Value, 1/cpu.Ratio, r.AgainstValue, r.Value, 1/r.Ratio)
		if max(1/cpu.Ratio, 1/r.Ratio) > maxRatio {
			failed = errors.Join(failed, fmt.Errorf("benchmark %s scales poorly: "+
				"CPU time or memory grew by more than %dx from the small dataset to the large one", r.Workload, maxRatio))
		}
	}
	if cpu.Unit == "" {
		return errNoCases
	}
	return failed
}
