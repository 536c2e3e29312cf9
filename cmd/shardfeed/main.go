// Command shardfeed trains image classifiers from sharded files on several
// ranks. It also starts ranks, makes, shows and verifies shards, prints the order of
// samples, and measures speed.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/trainer/ranks/launch"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

func main() {
	launch.Init()
	os.Exit(run(os.Args[1:]))
}

// run runs the command and returns its exit status: 0 for success, 1 for a
// failure, 2 for wrong usage.
func run(args []string) int {
	root := newRoot()
	running := false
	for _, c := range root.Commands() {
		body := c.RunE
		c.RunE = func(cmd *cobra.Command, args []string) error {
			running = true
			return body(cmd, args)
		}
	}
	root.SetArgs(args)
	cmd, err := root.ExecuteC()
	if err == nil {
		return 0
	}
	cli.Say("%s", cli.WithFlags(cmd, err.Error()))
	// Cobra's own errors, such as an unknown flag, come before a command runs.
	if running && !cli.IsUsage(err) {
		return 1
	}
	if cmd.HasSubCommands() {
		fmt.Fprint(os.Stderr, "\n", cmd.UsageString())
	} else {
		fmt.Fprintf(os.Stderr, "Usage: %s\nRun '%s --help' for its flags.\n", cmd.UseLine(), cmd.CommandPath())
	}
	return 2
}

func newRoot() *cobra.Command {
	showVersion := false
	root := &cobra.Command{
		Use:           "shardfeed",
		Short:         "Load sharded training data, and train on several ranks",
		SilenceErrors: true,
		SilenceUsage:  true,
		RunE: func(*cobra.Command, []string) error {
			if !showVersion {
				return cli.Usagef("name a command")
			}
			_, err := fmt.Println("shardfeed", version())
			return err
		},
	}
	root.Flags().BoolVar(&showVersion, "version", false, "print the version")
	root.SetUsageFunc(cli.PrintUsage)
	root.AddCommand(newTrain(), newLaunch(), newConvert(), newIndex(), newInspect(), newBench())
	root.AddCommand(newVerify(), newSample(), newDoctor(), newCache(), newCacheCopy(), newFeed(), newWrite())
	return root
}

// signalSuffix ends the causes of signal.NotifyContext.
const signalSuffix = " signal received"

// interrupted returns the error to report for a rank. If a signal ended all
// ranks, that is the signal, and not an error that blames the first rank to
// stop.
func interrupted(ctx context.Context, err error) error {
	other, ok := errors.AsType[*rendezvous.RankError](err)
	if ok && strings.Contains(other.Words, signalSuffix) {
		select {
		case <-ctx.Done(): // this rank got the signal, too
			return context.Cause(ctx)
		case <-time.After(500 * time.Millisecond): // the launcher ends the other ranks after a second
			return err
		}
	}
	if cause := context.Cause(ctx); cause != nil && errors.Is(err, cause) {
		return cause
	}
	return err
}

// release is the version of programs that were not built from a tagged module.
const release = "v0.1.0"

// version returns the version of this program, of Go, and the platform.
func version() string {
	v := release
	if info, ok := debug.ReadBuildInfo(); ok && strings.HasPrefix(info.Main.Version, "v") && !strings.HasPrefix(info.Main.Version, "v0.0.0-") {
		v = info.Main.Version
	}
	return fmt.Sprintf("%s (%s %s/%s)", v, runtime.Version(), runtime.GOOS, runtime.GOARCH)
}
