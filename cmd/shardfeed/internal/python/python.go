// Package python implements the hidden subcommands that the Python package runs: "feed" for Loader, Dataset and image
// transforms (see package feed), "write" for shardfeed.write (see package writing), and "consumed" for
// shardfeed.consumed.
package python

import "github.com/spf13/cobra"

// Commands returns the hidden subcommands that the Python package runs.
func Commands() []*cobra.Command {
	return []*cobra.Command{newFeedCommand(), newWriteCommand(), newConsumedCommand()}
}
