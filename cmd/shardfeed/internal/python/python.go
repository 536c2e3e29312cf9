// Package python has the hidden commands that the Python package starts: feed for its
// Loader, Dataset and image transforms (see package feed), write for shardfeed.write (see package
// writing), and consumed for shardfeed.consumed.
package python

import "github.com/spf13/cobra"

// Commands returns the commands of this package.
func Commands() []*cobra.Command { return []*cobra.Command{newFeed(), newWrite(), newConsumed()} }
