package python

import (
	"runtime"
	"runtime/debug"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/feed"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// newFeedCommand returns the hidden command that serves data to Python. It runs feed.Serve, unless a flag selects
// feed.ServeTables or feed.ServeImages.
func newFeedCommand() *cobra.Command {
	var tablesParent, imagesParent int
	cmd := &cobra.Command{
		Use:    "feed SOCKET",
		Short:  "Serve batches to the Python Loader",
		Hidden: true,
		Args:   cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			socket, err := strconv.Atoi(args[0])
			if err != nil {
				return cli.Usagef("invalid SOCKET %q: must be a file descriptor number; "+
					"this command is for internal use by the Python Loader", args[0])
			}
			ignoreTerminationSignals()
			if imagesParent != 0 {
				defer runtime.KeepAlive(newLazyBallast())
				return feed.ServeImages(socket, imagesParent)
			}
			defer runtime.KeepAlive(newBallast())
			show := func(opts *storage.Options) func() { return cli.ShowProgress(cmd, opts) }
			if tablesParent != 0 {
				return feed.ServeTables(socket, tablesParent, show)
			}
			return feed.Serve(socket, show)
		},
	}
	cmd.Flags().IntVar(&tablesParent, "tables-of", 0, "read rows for all Datasets of the process with this `pid`")
	cmd.Flags().IntVar(&imagesParent, "recipes-of", 0, "decode and augment images for the process with this `pid`")
	return cmd
}

// newBallast allocates a GC ballast: a large block that is never touched, and so uses no physical memory. Without it,
// the heap would be so small that allocating sample indices would trigger a garbage collection every few
// milliseconds.
func newBallast() []byte { return make([]byte, 24<<20) }

// newLazyBallast delays the first garbage collection until the heap reaches 32 MB, and only then allocates the GC
// ballast. Allocating it immediately would trigger a collection, which would account for a third of the process's
// startup time.
func newLazyBallast() *[]byte {
	ballast := new([]byte)
	percent := debug.SetGCPercent(800)
	garbage := new(*byte) // its cleanup runs after the first collection
	runtime.AddCleanup(garbage, func(percent int) {
		*ballast = newBallast()
		debug.SetGCPercent(percent)
	}, percent)
	return ballast
}
