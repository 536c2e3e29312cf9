package sourcetest

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// RelativeNames returns the names of files relative to root, separated by spaces.
func RelativeNames(root string, files []source.File) string {
	var names []string
	for _, f := range files {
		names = append(names, strings.TrimPrefix(f.Name, root))
	}
	return strings.Join(names, " ")
}

// TestUncleanKeys checks that listings warn about and skip keys that are not normalized paths, such as a//b. It
// writes each key to a separate directory under root, along with a regular object a.bin.
func TestUncleanKeys(t *testing.T, root string, keys ...string) {
	for i, key := range keys {
		dir := fmt.Sprintf("%sunclean%d/", root, i)
		put := Putter(t, dir)
		put("a.bin", Content("a", 10))
		put(key, Content("b", 20)) // larger than a folder marker
		paths := []string{"", "**/*.bin", "*"}
		if !strings.Contains(key, "sub/") {
			paths = append(paths, "*.bin")
		}
		for _, p := range paths {
			ctx, warnings := CaptureWarnings(t)
			files, err := source.ListAll(ctx, dir+p, source.LostHandlers{})
			if err != nil || RelativeNames(dir, files) != "a.bin" || strings.Count(warnings.String(), dir+key+" is skipped") != 1 {
				t.Errorf("%s beside %s: %v, %v, and the warnings %q", p, key, files, err, warnings)
			}
		}
		ctx, warnings := CaptureWarnings(t)
		if _, err := source.List(ctx, dir+"a*"); err != nil || warnings.Len() > 0 {
			t.Errorf("a pattern that %s doesn't match: %v, and the warnings %q", key, err, warnings)
		}
		if files, err := source.Objects(ctx, dir); err != nil || len(files) != 2 {
			t.Errorf("an upload beside %s sees %v: %v", key, files, err)
		}
		if folder, name := path.Split(key); name != "" { // follow the warning's advice
			files, err := source.List(ctx, dir+"{,"+folder+"}")
			at := slices.IndexFunc(files, func(f source.File) bool { return f.Name == dir+key })
			foundBoth := len(files) == 2 && at >= 0
			if err != nil || !foundBoth || warnings.Len() > 0 {
				t.Fatalf("%s spelled out: %v, %v, and the warnings %q", key, files, err, warnings)
			}
			CheckReads(t, files[at], Content("b", 20))
		}
	}
}

// FormatAndJoin formats each key with format, and joins the results with separator.
func FormatAndJoin(format string, keys []string, separator string) string {
	var entries []string
	for _, key := range keys {
		entries = append(entries, fmt.Sprintf(format, key))
	}
	return strings.Join(entries, separator)
}
