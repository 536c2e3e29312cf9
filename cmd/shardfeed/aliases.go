package main

import (
	"github.com/spf13/cobra"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/shards"
)

// feed.go, write.go and writearrow.go use these names.

type usageError struct{ error }

func (e usageError) Unwrap() error { return cli.Usage(e.error) }

func usagef(format string, args ...any) error { return cli.Usagef(format, args...) }

func reword(err error, names []string) error { return cli.RenamePaths(err, names...) }

func closing(err *error, close func() error) { cli.Closing(err, close) }

func showProgress(opts *shards.Options) func() { return cli.ShowProgress(new(cobra.Command), opts) }
