package cli

import (
	"fmt"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/remote/scheme"
)

// everythingBelow matches the end of a pattern such as raw/**/*. A single * also matches directories.
var everythingBelow = lazy.Regexp(`(/\*\*?)*/?$`)

// CheckApart refuses an output in an object store if it lies below one of the sources. Its shards appear
// one by one, so other parts, or a run after a kill, would find them among the source's files.
func CheckApart(sources []string, out string) error {
	if !scheme.IsStore(out) {
		return nil
	}
	for _, source := range sources {
		prefix := everythingBelow().ReplaceAllString(source, "")
		below, inside := strings.CutPrefix(out, prefix+"/")
		hidden := strings.Contains("/"+below, "/.") || strings.Contains("/"+below, "/_")
		if inside && !hidden {
			return fmt.Errorf("output %s is inside source %s and would be read as input; "+
				"choose a different output prefix", redact.Path(out), redact.Path(source))
		}
	}
	return nil
}
