package python

import (
	"errors"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/writing"
	"github.com/shardfeed/shardfeed/internal/disk"
)

// newWrite returns the command that Python's shardfeed.write starts. It writes the rows on
// standard input to a directory of shards: see writing.Write.
func newWrite() *cobra.Command {
	var rows int
	var check bool
	cmd := &cobra.Command{
		Use:    "write DIR",
		Hidden: true,
		Args:   cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := disk.CheckOutput(args[0]); err != nil {
				return cli.Usage(err)
			}
			if check {
				return nil
			}
			leaveSignalsToPython()
			dir, err := filepath.Abs(args[0])
			if err != nil {
				return err
			}
			err = writing.Write(cmd.Context(), dir, rows, cmd.InOrStdin(), cmd.OutOrStdout())
			if _, refused := errors.AsType[writing.Refusal](err); refused {
				return cli.Usage(err)
			}
			return err
		},
	}
	cmd.Flags().IntVar(&rows, "rows", 0, "rows in a shard (0 means about 128 MiB)")
	cmd.Flags().BoolVar(&check, "check", false, "only check that DIR is no URL")
	return cmd
}
