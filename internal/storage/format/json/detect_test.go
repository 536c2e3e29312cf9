package json

import (
	"strings"
	"testing"
)

// TestDetectRowsUnderDataKey checks that an array under the top-level key "data" is treated as the list of rows,
// unless a sibling array suggests that it may be one of several columns.
func TestDetectRowsUnderDataKey(t *testing.T) {
	data := memberSummary{key: "data", kind: '[', firstEntryKind: '{', numEntries: 2}
	for _, c := range []struct {
		name          string
		other         memberSummary
		alone         bool
		orient, field string
		warning       string
	}{
		{"a version", memberSummary{key: "version", kind: '1'}, true, "records", "data", ""},
		{"a longer list", memberSummary{key: "labels", kind: '[', numEntries: 3}, true, "records", "data", `ignoring keys ["labels"]`},
		{"a list of the same length", memberSummary{key: "labels", kind: '[', numEntries: 2}, true, "row", "", "would be read as one row"},
		{"a longer list, in one of several files", memberSummary{key: "labels", kind: '[', numEntries: 3}, false, "row", "", "is read as one row"},
	} {
		var l fileLayout
		warning, err := l.detect([]memberSummary{data, c.other}, c.alone)
		if err != nil {
			warning = err.Error()
		}
		if l.orient != c.orient || l.field != c.field || !strings.Contains(warning, c.warning) || c.warning == "" && warning != "" {
			t.Errorf("beside %s: the layout is %q in %q, with the warning %q", c.name, l.orient, l.field, warning)
		}
	}
}
