package cli

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// groupTitle is the flag annotation key under which StartGroup stores a section title.
const groupTitle = "group"

// StartGroup starts a new titled section of the help text at the named flag.
func StartGroup(f *pflag.FlagSet, name, title string) {
	if err := f.SetAnnotation(name, groupTitle, []string{title}); err != nil {
		panic(err)
	}
}

// PrintUsage prints cmd's usage, with the flags in definition order. It replaces Cobra's templates, which would add 3
// MB to the executable.
func PrintUsage(cmd *cobra.Command) error {
	w := cmd.OutOrStderr()
	if cmd.HasSubCommands() {
		fmt.Fprintf(w, "Usage:\n  %s COMMAND\n\nCommands:\n", cmd.CommandPath())
		for _, sub := range cmd.Commands() {
			if sub.IsAvailableCommand() {
				fmt.Fprintf(w, "  %-11s %s\n", sub.Name(), sub.Short)
			}
		}
		fmt.Fprintf(w, "\nRun '%s COMMAND --help' for the flags of a command, and\n'%s --version' for the version.\n", cmd.CommandPath(), cmd.Root().Name())
		return nil
	}
	fmt.Fprintf(w, "Usage:\n  %s\n\nExamples:\n%s\n", cmd.UseLine(), cmd.Example)
	title := "Flags"
	group := NewFlagSet()
	printGroup := func() {
		if group.HasAvailableFlags() {
			fmt.Fprintf(w, "\n%s:\n%s", title, group.FlagUsagesWrapped(ScreenWidth))
		}
	}
	cmd.Flags().SortFlags = false
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if next := f.Annotations[groupTitle]; next != nil {
			printGroup()
			title = next[0]
			group = NewFlagSet()
		}
		group.AddFlag(f)
	})
	printGroup()
	return nil
}

// NoArgs rejects positional arguments. It suggests --data if cmd has that flag and it is unset.
func NoArgs(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	if data := cmd.Flags().Lookup("data"); data != nil && !data.Changed {
		return Usagef("unexpected argument %q; to specify a dataset, use --data %[1]q", args[0])
	}
	return Usagef("unexpected argument %q; %s accepts only flags", args[0], cmd.CommandPath())
}

// flagSynonyms maps the flags of torchrun and of typical training scripts to their closest equivalents.
var flagSynonyms = map[string]string{
	"nproc-per-node": "nproc",
	"rdzv-endpoint":  "rdzv",
	"batch-size":     "global-batch",
	"learning-rate":  "lr",
	"num-workers":    "workers",
}

// SuggestFlag adds the flag that the user probably meant to an error about an unknown flag.
func SuggestFlag(cmd *cobra.Command, err error) error {
	unknown, ok := errors.AsType[*pflag.NotExistError](err)
	if !ok {
		return err
	}
	dashed := strings.ReplaceAll(unknown.GetSpecifiedName(), "_", "-")
	for _, name := range []string{dashed, flagSynonyms[dashed]} {
		if cmd.Flags().Lookup(name) != nil {
			return fmt.Errorf("%w; did you mean --%s?", err, name)
		}
	}
	return err
}
