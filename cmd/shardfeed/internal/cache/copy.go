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

// newCacheCopy returns the command through which Python stores a datasets.Dataset. It reads a
// cachedir.Copy as JSON, and prints lines of a word and a percent-encoded text:
//
//	save DIR     Python saves the dataset there, and answers {}
//	warn TEXT
//	ready DIR    the copy is there
func newCacheCopy() *cobra.Command {
	return &cobra.Command{
		Use:    "cache-copy",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			signal.Ignore(os.Interrupt) // Python gets it too, and closes the input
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
