package cache

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"os/signal"

	"github.com/spf13/cobra"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
)

// newCacheCopyCommand returns the hidden command that Python uses to store a Hugging Face Dataset in the cache. The
// command reads a JSON-encoded cachedir.Copy from standard input. Each line of its output is a keyword followed by a
// percent-encoded argument:
//
//	save DIR     asks Python to save the dataset in DIR and reply with {}
//	warn TEXT    reports a warning
//	ready DIR    reports that the cached copy is available in DIR
func newCacheCopyCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "cache-copy",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			signal.Ignore(os.Interrupt) // Python also receives the signal, and closes our standard input
			var c cachedir.Copy
			in := json.NewDecoder(os.Stdin)
			if err := in.Decode(&c); err != nil {
				return err
			}
			ctx, cancel := context.WithCancel(context.Background())
			saved := make(chan error, 1)
			go func() {
				saved <- in.Decode(&struct{}{})
				cancel()
			}()
			dir, warnings, err := c.Store(ctx, func(dir string) error {
				fmt.Println("save", url.PathEscape(dir))
				return <-saved
			})
			if err != nil {
				return err
			}
			for _, warning := range warnings {
				fmt.Println("warn", url.PathEscape(warning))
			}
			_, err = fmt.Println("ready", url.PathEscape(dir))
			return err
		},
	}
}
