// Package python has the hidden commands that the Python package starts: feed for its
// Loader and Dataset, and write and consumed for its functions of these names.
package python

import "github.com/spf13/cobra"

// Commands returns the commands of this package.
func Commands() []*cobra.Command { return []*cobra.Command{newFeed(), newWrite(), newConsumed()} }
