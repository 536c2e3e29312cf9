package doctor

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/internal/base/printable"
)

// check is one entry in the doctor command's report.
type check struct {
	Section string `json:"section"`
	Name    string `json:"check"`
	Status  string `json:"status"`
	Found   string `json:"found"`
	Fix     string `json:"fix,omitempty"` // advice, such as why a missing component is needed and how to install it
}

// Values of check.Status.
const (
	ok      = "ok"
	missing = "missing"
	note    = "note"
	failed  = "failed"
)

// addCheckFunc adds a check to the report.
type addCheckFunc func(section, name, status, found, fix string)

// printReport writes the checks to w, either as text grouped by section or as one JSON object per line.
func printReport(w io.Writer, checks []check, asJSON bool) error {
	section := ""
	for _, c := range checks {
		if asJSON {
			if err := json.NewEncoder(w).Encode(c); err != nil {
				return err
			}
			continue
		}
		if c.Section != section {
			section = c.Section
			fmt.Fprintln(w, section)
		}
		lead := fmt.Sprintf("  %-8s%-12s", c.Status, c.Name)
		for _, line := range wrap(printable.Text(c.Found), cli.ScreenWidth-len(lead)) {
			fmt.Fprintln(w, lead+line)
			lead = strings.Repeat(" ", len(lead))
		}
		for line := range strings.SplitSeq(c.Fix, "\n") {
			if strings.HasPrefix(line, " ") { // indented lines are shell commands, so do not wrap them
				fmt.Fprintln(w, "          "+line)
				continue
			}
			for _, part := range wrap(line, 70) {
				fmt.Fprintln(w, "          "+part)
			}
		}
	}
	return nil
}

// wrap breaks text at whitespace into lines of at most width bytes. Words longer than width are not split.
func wrap(text string, width int) (lines []string) {
	for word := range strings.FieldsSeq(text) {
		if last := len(lines) - 1; last >= 0 && len(lines[last])+1+len(word) <= width {
			lines[last] += " " + word
		} else {
			lines = append(lines, word)
		}
	}
	return lines
}
