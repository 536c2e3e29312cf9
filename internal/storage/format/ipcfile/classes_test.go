package ipcfile

import (
	"encoding/json"
	"slices"
	"testing"
	"unicode/utf8"
)

// FuzzClassFile checks that any names survive the class file, and that any content can be parsed as one.
func FuzzClassFile(f *testing.F) {
	f.Add("a\n", classLabelPrefix+"}")
	f.Fuzz(func(t *testing.T, a, b string) {
		parseClassFile([]byte(a))
		if !utf8.ValidString(a) || !utf8.ValidString(b) {
			return
		}
		label := feature{Type: "ClassLabel", Names: []string{a, b}}
		text, _ := json.Marshal(map[string]any{"info": map[string]any{"features": map[string]any{"x": label, "y": []feature{label}}}})
		rest, classFile, err := extractClasses(text)
		if err != nil {
			t.Fatal(err)
		}
		stored := features{text: rest, classes: parseClassFile(classFile)}
		for _, column := range []string{"x", "y"} {
			if got, err := stored.find(column); err != nil || !slices.Equal(got.Names, label.Names) {
				t.Errorf("column %s has the names %q and the error %v", column, got.Names, err)
			}
		}
	})
}
