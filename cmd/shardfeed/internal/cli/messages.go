package cli

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/printable"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
)

// Logf prints a message to standard error. It escapes control characters, because the message may contain file names,
// column names or text from another host.
func Logf(format string, args ...any) {
	fmt.Fprintln(os.Stderr, "shardfeed:", printable.Text(fmt.Sprintf(format, args...)))
}

// Warn prints a warning from a library package, replacing Go option names with cmd's flags. See TranslateMessage.
func Warn(cmd *cobra.Command, message string) {
	Logf("warning: %s", TranslateMessage(cmd, message))
}

// TranslateMessage rewrites a message from a library package for users of cmd. It replaces Go option names with
// command-line flags, and redacts secrets in URLs.
//
// An option becomes the flag of the same name if cmd defines one: Options.SkipBad becomes --skip-bad. For other
// options, cmd.Annotations maps the Go name to its replacement. If an option has neither a flag nor an annotation,
// advice to set it is removed.
func TranslateMessage(cmd *cobra.Command, message string) string {
	var arguments []string
	for _, arg := range os.Args[1:] {
		arguments = append(arguments, strings.TrimPrefix(arg, "--data="))
	}
	message = redactURLs(message, arguments)
	message = strings.NewReplacer(rewordings...).Replace(message)
	// In messages from package convert, Options.Split corresponds to --split rather than --data-split.
	isAboutInput := !strings.HasPrefix(message, "convert: ")
	return dropGoAdvice(fault.Respell(message, arguments, func(owner, field string) string {
		option, name := owner+"."+field, fault.Words(field, "-")
		if isAboutInput && cmd.Flags().Lookup("data-"+name) != nil {
			name = "data-" + name
		}
		switch {
		case cmd.Annotations[option] != "":
			return cmd.Annotations[option]
		case !slices.Contains(optionTypes, owner):
			return ""
		case cmd.Flags().Lookup(name) != nil && owner != "Images":
			return "--" + name
		case cmd.Hidden: // the message is for the Python package
			return ""
		}
		return noFlagMarker + option
	}))
}

// optionTypes lists the configuration types whose fields are mentioned in library messages.
var optionTypes = []string{"Options", "Config", "Images", "Streaming", "Run"}

// rewordings lists old and new string pairs for advice that cannot be adapted to the command line by just replacing
// option names.
var rewordings = []string{
	"remove Config.Images, Images.", "remove Images.",
	`use crop="whole" in Config.Images`, "set Images.Crop to whole",
	`set mode="labels" for the column in Config.Images`, "exclude the column with Options.Columns",
	"set Config.AutoWorkers", "increase Config.Workers",
	" and, for a database, by SetMaxOpenConns", "",
	" If the data source cannot handle that many concurrent reads, set Options.MaxWorkers.", "",
	"Config.Select lists different rows than when the state was saved; restore the original selection, or start a new epoch without the saved state",
	"the data has changed, so other rows are held out for testing; restore the original data, or start a new run",
	"set Config.CPU instead of Config.GPU", "use --device cpu",
	"(enable DropLast and set Tail to sampler.Drop)", "with --drop-last",
}

// noFlagMarker is inserted into a message before each Go option that has no command-line flag. Unicode reserves this
// code point for internal use.
const noFlagMarker = "\ufdd0"

// dropGoAdvice removes suggestions from message that only apply to the Go API, as indicated by noFlagMarker.
// Suggestions follow a semicolon, and alternatives are separated by ", or". The description of the problem is always
// kept.
func dropGoAdvice(message string) string {
	lines := strings.Split(message, "\n")
	for i, line := range lines {
		clauses := strings.Split(line, "; ")
		lines[i] = clauses[0]
		for _, clause := range clauses[1:] {
			isInQuotes := strings.Count(lines[i], `"`)%2 == 1
			hasCause := strings.Contains(clause, ": ")
			if !isInQuotes && !hasCause {
				clause = usableAdvice(clause)
			}
			if clause != "" {
				lines[i] += "; " + clause
			}
		}
	}
	return strings.ReplaceAll(strings.Join(lines, "\n"), noFlagMarker, "")
}

// usableAdvice filters a list of suggestions separated by ", or". It drops those that mention an option with no
// command-line flag, as indicated by noFlagMarker.
func usableAdvice(advice string) string {
	var usable []string
	needsGo := false
	for alternative := range strings.SplitSeq(advice, ", or ") {
		continuesDropped := needsGo && strings.HasPrefix(alternative, "to ") // as in "set X to 1, or to 2"
		needsGo = continuesDropped || strings.Contains(alternative, noFlagMarker)
		if !needsGo {
			usable = append(usable, alternative)
		}
	}
	return strings.Join(usable, ", or ")
}

// redactURLs removes passwords and signatures from the URLs in message. It uses the command-line arguments to
// recognize URLs that contain spaces.
func redactURLs(message string, arguments []string) string {
	for _, arg := range arguments {
		if strings.Contains(arg, " ") {
			message = strings.ReplaceAll(message, arg, redact.Path(arg))
		}
	}
	return redact.Text(message)
}
