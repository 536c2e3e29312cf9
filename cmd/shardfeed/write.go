package main

import (
	"bufio"
	"context"
	"errors"
	"io"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/writing"
	"github.com/shardfeed/shardfeed/internal/disk"
)

// newWrite returns the command that Python's shardfeed.write starts. It writes
// the blocks of rows on standard input to a directory of shards.
//
// The first line of the input is a JSON object with options for the writer. Then
// come blocks: see writing.Block. A block without rows ends the input. If the input ends
// earlier, because Python has died, the directory doesn't appear.
//
// If the first line has arrow, an Arrow IPC stream follows instead of blocks. If it has a
// job, writing.Job.Run reads the rest.
func newWrite() *cobra.Command {
	var rows int
	var check bool
	cmd := &cobra.Command{
		Use:    "write DIR",
		Hidden: true,
		Args:   cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := disk.CheckOutput(args[0]); err != nil {
				return usageError{err}
			}
			if check {
				return nil
			}
			dir, err := filepath.Abs(args[0])
			if err != nil {
				return err
			}
			err = writeBlocks(cmd.Context(), bufio.NewReaderSize(cmd.InOrStdin(), 1<<20), cmd.OutOrStdout(), dir, rows)
			if _, refused := errors.AsType[writing.Refusal](err); refused {
				return usageError{err}
			}
			return err
		},
	}
	cmd.Flags().IntVar(&rows, "rows", 0, "rows in a shard (0 means about 128 MiB)")
	cmd.Flags().BoolVar(&check, "check", false, "only check that DIR is no URL")
	return cmd
}

// writeBlocks writes all blocks to a new directory.
func writeBlocks(ctx context.Context, in *bufio.Reader, answer io.Writer, dir string, rowsPerShard int) error {
	var options struct {
		Arrow *arrowRows   `json:"arrow"`
		Job   *writing.Job `json:"job"`
	}
	if err := writing.ReadLine(in, &options); err != nil {
		return err
	}
	if job := options.Job; job != nil {
		job.RowsPerShard = rowsPerShard
		if a := options.Arrow; a != nil {
			job.Table = func(dir string) (int, error) { return a.End - a.First, writeArrow(ctx, in, *a, dir, rowsPerShard) }
		}
		return job.Run(ctx, dir, in, answer)
	}
	if options.Arrow != nil {
		return writeArrow(ctx, in, *options.Arrow, dir, rowsPerShard)
	}
	return writing.Once(ctx, dir, in, rowsPerShard)
}
