// Report reads the output of go test -json, and prints the result of each
// package and the output of tests that didn't pass.
//
// With -skipped, it lists the tests that were skipped, and why. It leaves out
// those that ran at another time, as with and without -short.
package main

import (
	"bufio"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"maps"
	"os"
	"slices"
	"strings"
)

func main() {
	list := flag.Bool("skipped", false, "list the tests that were skipped")
	flag.Parse()
	results, skips := io.Writer(os.Stdout), io.Discard
	if *list {
		results, skips = skips, results
	}
	if err := report(os.Stdin, results, skips); err != nil {
		log.Fatal(err)
	}
}

func report(in io.Reader, results, skips io.Writer) error {
	output := map[string]string{} // of running tests
	reasons, ran := map[string]string{}, map[string]bool{}
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, 1<<30)
	for lines.Scan() {
		var e struct{ Action, Package, Test, Output string }
		if json.Unmarshal(lines.Bytes(), &e) != nil {
			e.Output = lines.Text() + "\n"
		}
		name := strings.TrimPrefix(e.Package, "github.com/shardfeed/shardfeed/") + " " + e.Test
		switch {
		case e.Output == "PASS\n" || strings.HasPrefix(e.Output, "=== ") || strings.Contains(e.Output, "--- SKIP: "):
		case e.Test == "":
			fmt.Fprint(results, e.Output)
		case e.Action == "output":
			output[name] += e.Output
		case e.Action == "skip":
			reasons[name] = strings.Join(strings.Fields(output[name]), " ")
			delete(output, name)
		case e.Action == "fail":
			fmt.Fprint(results, output[name])
			fallthrough
		case e.Action == "pass":
			ran[name] = true
			delete(output, name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(output)) { // after a crash or a timeout
		fmt.Fprintf(results, "--- %s did not end\n%s", name, output[name])
	}
	for _, name := range slices.Sorted(maps.Keys(reasons)) {
		if !ran[name] {
			fmt.Fprintf(skips, "%s: %s\n", name, reasons[name])
		}
	}
	return lines.Err()
}
