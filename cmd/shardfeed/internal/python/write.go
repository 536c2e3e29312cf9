package python

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/writing"
	"github.com/shardfeed/shardfeed/internal/base/printable"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage/write/upload"
)

// newWriteCommand returns the hidden command behind Python's shardfeed.write. It reads rows from standard input and
// writes them as shards: see package writing.
func newWriteCommand() *cobra.Command {
	var rows, warnings int
	var action string
	var reached bool
	cmd := &cobra.Command{
		Use:    "write DIR",
		Hidden: true,
		Args:   cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			out, err := resolveOutput(args[0])
			if err != nil {
				return err
			}
			ignoreTerminationSignals()
			ctx, session := cmd.Context(), upload.NewSession(newWarningPrinter(warnings))
			if reached && upload.IsURL(out) {
				session.AssumeReachable(out)
			}
			input, answers := cmd.InOrStdin(), cmd.OutOrStdout()
			switch action {
			case "write":
				err = writing.Write(ctx, session, out, rows, input, answers, nil)
			case "check", "check-again":
				err = checkOutput(ctx, session, out, action == "check-again", input, answers)
			case "watch":
				err = writing.Watch(ctx, session, out, input, answers)
			case "begin":
				err = writing.Begin(ctx, session, out, input, answers)
			case "discard":
				err = writing.Discard(ctx, session, out, input, answers)
			case "join":
				err = writing.Join(ctx, session, out, answers)
			default:
				return cli.Usagef("unknown action %q for the write command, which is for internal use by the Python package", action)
			}
			switch name := writing.ExceptionName(err); name {
			case "":
			case "ValueError":
				return cli.Usage(err)
			default:
				fmt.Fprintln(cmd.ErrOrStderr(), name) // the message follows
			}
			return err
		},
	}
	cmd.Flags().IntVar(&rows, "rows", 0, "number of rows per shard (0 means about 128 MiB per shard)")
	cmd.Flags().StringVar(&action, "action", "write", "write, check, check-again, watch, begin, discard or join")
	cmd.Flags().BoolVar(&reached, "reached", false, "object storage was reachable earlier, "+
		"so retry even the first request during an outage")
	cmd.Flags().IntVar(&warnings, "warnings", 0, "file descriptor to write warnings to (0 means none)")
	return cmd
}

// checkOutput verifies that out is writable and is not inside any of the source paths, which it reads from input as a
// JSON list. If allowFinished is true, out may already contain a finished write, and a writing.EarlierJob is
// written to responses.
func checkOutput(ctx context.Context, session *upload.Session, out string, allowFinished bool, input io.Reader, responses io.Writer) error {
	var sources []string
	if err := json.NewDecoder(input).Decode(&sources); err != nil {
		return err
	}
	if err := cli.CheckOutputOutsideSources(sources, out); err != nil {
		return cli.Usage(err)
	}
	if err := writing.Check(ctx, session, out, allowFinished); err != nil || !allowFinished {
		return err
	}
	earlier, err := writing.FindEarlierJob(ctx, session, out)
	if err != nil {
		return err
	}
	return json.NewEncoder(responses).Encode(earlier)
}

// newWarningPrinter returns a function that prints warnings to the given file descriptor, or discards them if it is
// 0. Standard error cannot be used, because Python reads it as the error message after the process exits.
func newWarningPrinter(descriptor int) func(string) {
	var w io.Writer = io.Discard
	if descriptor != 0 {
		w = os.NewFile(uintptr(descriptor), "warnings")
	}
	return func(message string) { fmt.Fprintln(w, "shardfeed.write:", printable.Text(redact.Text(message))) }
}

// resolveOutput validates the output location name, and returns it as an absolute path or as a URL without a trailing
// slash.
func resolveOutput(name string) (string, error) {
	if err := disk.CheckTarget(name); err != nil {
		return "", cli.Usage(err)
	}
	if upload.IsURL(name) {
		return strings.TrimSuffix(name, "/"), nil
	}
	return filepath.Abs(name)
}
