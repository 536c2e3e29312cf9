package cli

import (
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/printable"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
)

// Say prints a message on standard error. The message may contain file names,
// column names or text from another host, so Say escapes control characters.
func Say(format string, args ...any) {
	fmt.Fprintln(os.Stderr, "shardfeed:", printable.Text(fmt.Sprintf(format, args...)))
}

// Warn prints a warning of a library, with the flags of cmd in place of Go's names: see WithFlags.
func Warn(cmd *cobra.Command, message string) {
	Say("warning: %s", WithFlags(cmd, message))
}

// WithFlags returns the message of a library as a user of cmd should see it: with flags
// in place of Go's names of options, and without the secrets in URLs.
//
// A field of shards.Options becomes the flag of the same name, if cmd has it: Options.SkipBad
// becomes --skip-bad. For other options, cmd.Annotations maps the Go name to its replacement.
func WithFlags(cmd *cobra.Command, message string) string {
	var arguments []string
	for _, arg := range os.Args[1:] {
		arguments = append(arguments, strings.TrimPrefix(arg, "--data="))
	}
	message = redactURLs(message, arguments)
	// Config.Images has no flag of its own, and the flags of its fields say the same.
	message = strings.ReplaceAll(message, "remove Config.Images, Images.", "remove Images.")
	// Package convert has its own Options.Split, which is the flag --split.
	ofShards := !strings.HasPrefix(message, "convert: ")
	return fault.Respell(message, arguments, func(owner, field string) string {
		name := fault.Words(field, "-")
		switch {
		case owner != "Options":
			return cmd.Annotations[owner+"."+field]
		case ofShards && cmd.Flags().Lookup("data-"+name) != nil:
			return "--data-" + name
		case cmd.Flags().Lookup(name) != nil:
			return "--" + name
		}
		return ""
	})
}

// redactURLs removes passwords and signatures from the URLs in a message. The arguments
// of the command are needed to find the end of a URL with spaces.
func redactURLs(message string, arguments []string) string {
	for _, arg := range arguments {
		if strings.Contains(arg, " ") {
			message = strings.ReplaceAll(message, arg, redact.Path(arg))
		}
	}
	return redact.Text(message)
}
