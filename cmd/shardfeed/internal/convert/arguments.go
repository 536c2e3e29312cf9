package convert

import (
	"fmt"
	"strings"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
)

// parsePart parses a --part value of the form "INDEX/COUNT". The caller must check that the index is in range.
func parsePart(text string) (part, parts int, err error) {
	_, err = fmt.Sscanf(text, "%d/%d", &part, &parts)
	if err != nil || text != fmt.Sprintf("%d/%d", part, parts) || parts == 0 {
		return 0, 0, invalidPartError(text)
	}
	return part, parts, nil
}

func invalidPartError(text string) error {
	return fmt.Errorf("invalid --part %s: must be INDEX/COUNT with 0 <= INDEX < COUNT, such as 0/8", text)
}

// joinPaths combines multiple paths into one shell-style brace pattern, such as "{a,b}". A single path is returned
// unchanged.
func joinPaths(paths []string) (string, error) {
	if len(paths) < 2 {
		return strings.Join(paths, ""), nil
	}
	for _, p := range paths {
		if strings.ContainsAny(p, "{,}") {
			return "", cli.Usagef("source path %s must not contain braces or commas when multiple sources are specified", p)
		}
	}
	return "{" + strings.Join(paths, ",") + "}", nil
}
