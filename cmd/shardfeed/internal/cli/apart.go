package cli

import (
	"fmt"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/remote/scheme"
)

// trailingWildcards matches the wildcard components at the end of a glob pattern such as raw/**/*. It includes a
// single *, because that also matches directories.
var trailingWildcards = lazy.Regexp(`(/\*\*?)*/?$`)

// CheckOutputOutsideSources returns an error if out is an object store URL inside one of the sources. Uploaded shards
// become visible one at a time, so other --part processes, or a rerun of a killed job, would read them as input.
func CheckOutputOutsideSources(sources []string, out string) error {
	if !scheme.IsStore(out) {
		return nil
	}
	for _, source := range sources {
		prefix := trailingWildcards().ReplaceAllString(source, "")
		relative, inside := strings.CutPrefix(out, prefix+"/")
		hidden := strings.Contains("/"+relative, "/.") || strings.Contains("/"+relative, "/_")
		if inside && !hidden {
			return fmt.Errorf("output %s is inside source %s and would be read as input; "+
				"choose a different output prefix", redact.Path(out), redact.Path(source))
		}
	}
	return nil
}
