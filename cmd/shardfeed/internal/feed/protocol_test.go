//go:build unix

package feed

import (
	"cmp"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestPythonTypedDictsMatchStructs(t *testing.T) {
	for _, test := range []struct {
		file, class  string
		goStruct     reflect.Type
		hasAllFields bool
	}{
		{"_options/request.py", "Request", reflect.TypeFor[Request](), false},
		{"_feed/calls.py", "TableInfo", reflect.TypeFor[Table](), true},
		{"_feed/calls.py", "ColumnInfo", reflect.TypeFor[Column](), false},
	} {
		t.Run(test.class, func(t *testing.T) {
			pythonKeys, goKeys := typedDictKeys(t, test.file, test.class), jsonKeys(test.goStruct)
			for _, key := range pythonKeys {
				if !slices.Contains(goKeys, key) {
					t.Errorf("Python declares the key %q, which %v lacks", key, test.goStruct)
				}
			}
			for _, key := range goKeys {
				if test.hasAllFields && !slices.Contains(pythonKeys, key) {
					t.Errorf("%v has the key %q, which Python does not declare", test.goStruct, key)
				}
			}
		})
	}
}

// typedDictKeys returns the keys of a TypedDict class that is declared in a file of the Python package.
func typedDictKeys(t *testing.T, file, class string) (keys []string) {
	source, err := os.ReadFile(filepath.Join("../../../../python/shardfeed", file))
	if err != nil {
		t.Fatal(err)
	}
	_, body, _ := strings.Cut(string(source), "\nclass "+class+"(TypedDict")
	body, _, _ = strings.Cut(body, "\n\n\n") // two blank lines end a class
	for _, match := range regexp.MustCompile(`(?m)^    (\w+): `).FindAllStringSubmatch(body, -1) {
		keys = append(keys, match[1])
	}
	if keys == nil {
		t.Fatalf("found no keys of the TypedDict %s in %s", class, file)
	}
	return keys
}

// jsonKeys returns the JSON keys of a struct type, including those of its embedded structs.
func jsonKeys(structType reflect.Type) (keys []string) {
	for field := range structType.Fields() {
		tag, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		switch {
		case field.Anonymous:
			keys = append(keys, jsonKeys(field.Type)...)
		case field.IsExported() && tag != "-":
			keys = append(keys, cmp.Or(tag, field.Name))
		}
	}
	return keys
}
