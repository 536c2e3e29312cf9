package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"sync"

	"github.com/spf13/cobra"

	"github.com/shardfeed/shardfeed/internal/printable"
	"github.com/shardfeed/shardfeed/internal/redact"
	"github.com/shardfeed/shardfeed/shards"
)

func newVerify() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "verify PATH…",
		Short: "Check data for damage",
		Long: `Read data sets completely, decode their images, compare shards with the
checksums in index.json, if there is one, and print a line for each bad file. Files
that other commands can't read are bad, too.

The exit status is 1 if a file is bad.`,
		Example: `  shardfeed verify data/train data/test
  shardfeed verify photos
  shardfeed verify --json data/train/part-00003.arrow`,
		RunE: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 {
				return usagef("give the directories or files to verify")
			}
			return verify(args, asJSON)
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print a JSON object for each bad file")
	return cmd
}

// verify prints each bad file and returns an error if there is one.
func verify(paths []string, asJSON bool) error {
	show := printProblem
	if asJSON {
		show = encodeProblem
	}
	var all shards.Verified
	var failed error
	var mu sync.Mutex
	var bar progressBar
	defer bar.close()
	images := 0
	decode := func(file []byte) error {
		_, _, err := rgb(file)
		mu.Lock()
		defer mu.Unlock()
		images++
		bar.show(count(images, "image"))
		return err
	}
	report := func(p shards.Problem) {
		bar.close()
		all.Bad++
		failed = errors.Join(failed, show(p))
	}
	for _, path := range paths {
		v, err := shards.Verify(path, decode, report)
		if err != nil { // for example, there are no shards
			report(shards.Problem{File: redact.Path(path), Batch: -1, Err: err})
		}
		all.Files += v.Files
		all.Rows += v.Rows
		if failed != nil {
			return failed
		}
	}
	switch {
	case all.Bad > 0:
		return errors.New(count(all.Bad, "bad file"))
	case asJSON:
		return nil
	}
	_, err := fmt.Printf("%s, %s: all good\n", count(all.Files, "file"), count(all.Rows, "row"))
	return err
}

// count formats a number of things: 1 file, 2 files.
func count(n int, what string) string {
	if n != 1 {
		what += "s"
	}
	return fmt.Sprint(n, " ", what)
}

func printProblem(p shards.Problem) error {
	_, err := fmt.Println(printable.Text(p.String()))
	return err
}

func encodeProblem(p shards.Problem) error {
	line := struct {
		File   string `json:"file"`
		Batch  *int   `json:"batch"` // null if it is unknown
		Reason string `json:"reason"`
	}{p.File, &p.Batch, p.Err.Error()}
	if p.Batch < 0 {
		line.Batch = nil
	}
	return json.NewEncoder(os.Stdout).Encode(line)
}
