package inspect

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/input"
	"github.com/shardfeed/shardfeed/internal/base/printable"
	"github.com/shardfeed/shardfeed/internal/platform/memory"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/verify"
)

func newVerifyCommand() *cobra.Command {
	var asJSON bool
	var data *input.Flags
	cmd := &cobra.Command{
		Use:   "verify PATH…",
		Short: "Check datasets for corruption",
		Long: `Check datasets for corruption, and print a line for each bad file. This command
reads all data, decodes all images, and checks shards against the checksums in
index.json, if it exists. A file that other commands cannot read also counts as
bad. All splits and configs are checked unless you select one. Files that look
like data but were not read are listed too.

The exit status is 1 if any file is bad, or is too large for the memory limit.`,
		Example: `  shardfeed verify data/train data/test
  shardfeed verify photos
  shardfeed verify --json data/train/part-00003.arrow`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return cli.Usagef("missing argument: specify the directories or files to verify")
			}
			return verifyPaths(cmd, args, data.Options, asJSON)
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print a JSON object for each bad file")
	data = input.New(cmd)
	dataFlags := cli.NewFlagSet()
	data.Define(dataFlags)
	dataFlags.VisitAll(func(f *pflag.Flag) {
		if !slices.Contains([]string{"fill", "skip-bad", "cache-size", "copy-files"}, f.Name) { // these would have no effect
			cmd.Flags().AddFlag(f)
		}
	})
	return cmd
}

// verifyPaths checks the datasets at paths and prints each corrupt or unreadable file. It returns an error if it finds
// any.
func verifyPaths(cmd *cobra.Command, paths []string, opts storage.Options, asJSON bool) error {
	show, list := printProblem, os.Stdout
	if asJSON {
		show, list = encodeProblem, os.Stderr
	}
	var all verify.Totals
	var printErr error
	var mu sync.Mutex
	var bar cli.ProgressBar
	defer bar.Clear()
	images := 0
	decode := func(file []byte) error {
		_, _, err := decodeRGB(file)
		mu.Lock()
		defer mu.Unlock()
		images++
		bar.Show(cli.Count(images, "image"))
		return err
	}
	var tooLarge []string // the problems of files that don't fit in memory, and so may be intact
	report := func(p verify.Problem) {
		bar.Clear()
		if errors.Is(p.Err, memory.ErrInsufficient) {
			tooLarge = append(tooLarge, p.String())
		} else {
			all.Bad++
		}
		p.Err = errors.New(cli.TranslateMessage(cmd, p.Err.Error()))
		printErr = errors.Join(printErr, show(p))
	}
	var unread []string
	warnings := 0
	opts.Unread = func(file string) { unread = append(unread, file) }
	opts.Warn = func(message string) {
		mu.Lock()
		defer mu.Unlock()
		bar.Clear()
		warnings++
		cli.Warn(cmd, message)
	}
	for _, path := range paths {
		v, err := verify.Dataset(path, opts, decode, report)
		if err != nil { // for example, there are no shards
			report(verify.Problem{File: redact.Path(path), Batch: -1, Err: err})
		}
		all.Files += v.Files
		all.Rows += v.Rows
		if printErr != nil {
			return printErr
		}
	}
	if err := printUnreadFiles(list, unread); err != nil {
		return err
	}
	verdict := "all good"
	switch {
	case len(tooLarge) > 0:
		return fmt.Errorf("found %s, and could not check %s: %s", cli.Count(all.Bad, "bad file"), cli.Count(len(tooLarge), "file"), tooLarge[0])
	case all.Bad > 0:
		return errors.New(cli.Count(all.Bad, "bad file"))
	case asJSON:
		return nil
	case warnings > 0:
		verdict = "no corruption found, but " + cli.Count(warnings, "warning")
	}
	_, err := fmt.Printf("%s, %s: %s\n", cli.Count(all.Files, "file"), cli.Count(all.Rows, "row"), verdict)
	return err
}

func printProblem(p verify.Problem) error {
	_, err := fmt.Println(printable.Text(p.String()))
	return err
}

func encodeProblem(p verify.Problem) error {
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
