package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
)

// userCommands returns the subcommands in the order shown by --help, excluding Cobra's built-in commands.
func userCommands() []*cobra.Command {
	return slices.DeleteFunc(newRootCommand(noFailpoint).Commands(), func(c *cobra.Command) bool { return !c.IsAvailableCommand() })
}

func TestReferenceListsEveryCommand(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/reference/command.md")
	if err != nil {
		t.Fatal(err)
	}
	var got, want string
	for line := range strings.Lines(string(page)) {
		if strings.HasPrefix(line, "| `shardfeed ") {
			got += line
		}
	}
	for _, c := range userCommands() {
		want += fmt.Sprintf("| `shardfeed %s` | %s |\n", c.Name(), c.Short)
		if hasJSON := c.Flags().Lookup("json") != nil; hasJSON != (c.Name() != "launch") {
			t.Errorf("docs/reference/command.md is wrong about %s --json <- correct that sentence, and this test", c.Name())
		}
	}
	if got != want {
		t.Errorf("the table of docs/reference/command.md differs from the commands <- give it these rows:\n%s", want)
	}
}

// Every command must have a description that fits the screen width, an example, and usage text for each visible flag,
// because --help is the only full command reference.
func TestHelpIsComplete(t *testing.T) {
	t.Parallel()
	for _, c := range userCommands() {
		if c.Long == "" || !strings.Contains(c.Example, c.CommandPath()) {
			t.Errorf("%s lacks a description or an example <- set Long and Example", c.Name())
		}
		for line := range strings.Lines(c.Long) {
			if utf8.RuneCountInString(strings.TrimSuffix(line, "\n")) > cli.ScreenWidth {
				t.Errorf("the help of %s has a line of over %d columns <- wrap %q", c.Name(), cli.ScreenWidth, line)
			}
		}
		c.Flags().VisitAll(func(f *pflag.Flag) {
			if !f.Hidden && f.Usage == "" {
				t.Errorf("%s --%s has no help <- describe it, or hide it", c.Name(), f.Name)
			}
		})
	}
}
