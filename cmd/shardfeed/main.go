// Command shardfeed trains image classifiers from sharded files on several
// ranks. It also starts ranks, makes, shows and verifies shards, prints the order of
// samples, and measures speed.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"runtime/debug"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/shardfeed/shardfeed/internal/printable"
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
	root, running := newRoot(), false
	for _, c := range root.Commands() {
		body := c.RunE
		c.RunE = func(cmd *cobra.Command, args []string) error {
			running, commandFlags = true, cmd.Flags()
			return body(cmd, args)
		}
	}
	root.SetArgs(args)
	cmd, err := root.ExecuteC()
	if err == nil {
		return 0
	}
	say("%s", withFlags(err, cmd.Flags()))
	// Cobra's own errors, such as an unknown flag, come before a command runs.
	if usage := (usageError{}); running && !errors.As(err, &usage) {
		return 1
	}
	if cmd.HasSubCommands() {
		fmt.Fprint(os.Stderr, "\n", cmd.UsageString())
	} else {
		fmt.Fprintf(os.Stderr, "Usage: %s\nRun '%s --help' for its flags.\n", cmd.UseLine(), cmd.CommandPath())
	}
	return 2
}

// say prints a message on standard error. The message may contain file names,
// column names or text from another host, so say escapes control characters.
func say(format string, args ...any) {
	fmt.Fprintln(os.Stderr, "shardfeed:", printable.Text(fmt.Sprintf(format, args...)))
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
				return usagef("name a command")
			}
			_, err := fmt.Println("shardfeed", version())
			return err
		},
	}
	root.Flags().BoolVar(&showVersion, "version", false, "print the version")
	root.SetUsageFunc(printUsage)
	train := newTrain()
	train.RunE = interruptible(train.RunE, schedulerSignals...)
	root.AddCommand(train)
	for _, c := range []*cobra.Command{newLaunch(), newConvert(), newIndex(), newInspect(), newBench()} {
		c.RunE = interruptible(c.RunE, syscall.SIGTERM)
		root.AddCommand(c)
	}
	root.AddCommand(newVerify(), newSample(), newDoctor(), newCache(), newCacheCopy(), newFeed(), newWrite())
	return root
}

// printUsage prints the usage of a command in 80 columns, with its flags in the
// order of their definition. Cobra's templates would add 3 MB to the program.
func printUsage(c *cobra.Command) error {
	w := c.OutOrStderr()
	if c.HasSubCommands() {
		fmt.Fprintf(w, "Usage:\n  %s COMMAND\n\nCommands:\n", c.CommandPath())
		for _, sub := range c.Commands() {
			if sub.IsAvailableCommand() {
				fmt.Fprintf(w, "  %-11s %s\n", sub.Name(), sub.Short)
			}
		}
		fmt.Fprintf(w, "\nRun '%s COMMAND --help' for the flags of a command.\n", c.CommandPath())
		return nil
	}
	fmt.Fprintf(w, "Usage:\n  %s\n\nExamples:\n%s\n", c.UseLine(), c.Example)
	group := pflag.NewFlagSet("", pflag.ContinueOnError)
	group.SortFlags = false
	title := "Flags"
	end := func() {
		if group.HasAvailableFlags() {
			fmt.Fprintf(w, "\n%s:\n%s", title, group.FlagUsagesWrapped(80))
		}
	}
	c.Flags().SortFlags = false
	c.Flags().VisitAll(func(f *pflag.Flag) {
		if next := f.Annotations[flagGroup]; next != nil {
			end()
			title, group = next[0], pflag.NewFlagSet("", pflag.ContinueOnError)
			group.SortFlags = false
		}
		group.AddFlag(f)
	})
	end()
	return nil
}

// flagGroup annotates the first flag of a group with its title.
const flagGroup = "group"

// interruptible cancels the context of a command at the first SIGINT, SIGHUP, or
// one of the signals, so that it can clean up. The second one kills it. If SIGHUP
// is ignored, as under nohup, it stays ignored.
func interruptible(body func(*cobra.Command, []string) error, signals ...os.Signal) func(*cobra.Command, []string) error {
	signals = append([]os.Signal{os.Interrupt}, signals...)
	if !signal.Ignored(syscall.SIGHUP) {
		signals = append(signals, syscall.SIGHUP)
	}
	return func(cmd *cobra.Command, args []string) error {
		ctx, stop := signal.NotifyContext(cmd.Context(), signals...)
		defer stop()
		context.AfterFunc(ctx, stop)
		cmd.SetContext(ctx)
		return body(cmd, args)
	}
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

// usageError is an error in the command line. It makes the exit status 2.
type usageError struct{ error }

func (e usageError) Unwrap() error { return e.error }

func usagef(format string, args ...any) error { return usageError{fmt.Errorf(format, args...)} }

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
