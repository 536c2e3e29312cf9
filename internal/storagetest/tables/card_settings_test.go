package tables_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/index"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// writeWithCard returns a directory that contains one data file, and a dataset card with the given settings for it.
func writeWithCard(t *testing.T, settings, name, content string) string {
	card := "---\nconfigs: [{config_name: default, data_files: " + name + ", " + settings + "}]\n---\n"
	return storagetest.WriteFiles(t, t.TempDir(), map[string]string{"README.md": card, name: content})
}

func TestCardSettingsApply(t *testing.T) {
	const words = "en=string|dog|cat de=string|Hund|Katze"
	for _, c := range []struct {
		settings, name, content, want string
		isCorrection                  bool
	}{
		{`sep: "~"`, "a.csv", "a~b\n1~2\n", "a=[1] b=[2]", true},
		{`sep: ",", delimiter: "~", nrows: null`, "a.csv", "a~b\n1~2\n", "a=[1] b=[2]", true},
		{`sep: "\t", header: infer`, "a.tsv", "a\tb\n1\t2\n", "a=[1] b=[2]", false},
		{`column_names: [en, de]`, "a.csv", "dog,Hund\ncat,Katze\n", words, true},
		{`names: [en, de], header: 0`, "a.csv", "x,y\ndog,Hund\ncat,Katze\n", words, true},
		{`names: [en, de]`, "a.csv", "en,de\ndog,Hund\ncat,Katze\n", words, false},
		{`header: null`, "a.csv", "dog,Hund\ncat,Katze\n", "f0=string|dog|cat f1=string|Hund|Katze", true},
		{`na_values: ["?", -1], skiprows: [1]`, "a.csv", "a,b\n9,9\n?,1\n-1,2\n5,3\n", "a=[0 0 5] b=[1 2 3]", true},
		{`field: annotations`, "a.json", cocoAnnotations, "id=[5]", true},
		{`field: data`, "a.json", `{"data":[{"id":1}]}`, "id=[1]", false},
	} {
		dir := writeWithCard(t, c.settings, c.name, c.content)
		checkFirstRows(t, dir, storage.Options{}, c.want, "")
		if err := firstStreamError(t, dir, storage.Options{Nulls: true}); err != nil {
			t.Errorf("a stream with %s: %v", c.settings, err)
		}
		file := storagetest.WriteIndex(t, dir, filepath.Join(t.TempDir(), "a.index"), storage.Options{})
		checkFirstRows(t, file, storage.Options{}, c.want, "")
		x, err := index.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Contains(strings.Join(x.Corrections, ""), "dataset card"); got != c.isCorrection {
			t.Errorf("%s: got the corrections %q, want one: %v", c.settings, x.Corrections, c.isCorrection)
		}
	}
}

func TestOptionsOverrideCardSettings(t *testing.T) {
	dir := writeWithCard(t, `sep: "[ab]+", names: [x, y]`, "a.csv", "p~q\n1~2\n")
	checkFirstRows(t, dir, storage.Options{CSV: map[string]string{"sep": "~", "header": "0"}}, "x=[1] y=[2]", "")
	dir = writeWithCard(t, "field: annotations", "a.json", cocoAnnotations)
	checkFirstRows(t, dir, storage.Options{Field: "images"}, "id=[1 2]", "")
}

func TestCardSettingsThatCannotBeApplied(t *testing.T) {
	const table, rows = "a,b\n1,2\n3,4\n", "a=[1 3] b=[2 4]"
	for _, c := range []struct{ settings, name, content, message, want string }{
		{"nrows: 1", "a.csv", table, "cannot apply nrows: 1", rows},
		{`quotechar: "'"`, "a.csv", table, "cannot apply quotechar", rows},
		{"header: [0, 1]", "a.csv", table, "cannot apply header", rows},
		{"names: [x]", "a.csv", table, "the file has 2 columns", rows},
		{"sample_by: document", "a.txt", "one\ntwo\n", "cannot apply sample_by", "text=string|one|two"},
	} {
		dir := writeWithCard(t, c.settings, c.name, c.content)
		checkFirstRows(t, dir, storage.Options{SkipBad: 5}, "", c.message)
		checkFirstRows(t, dir, storage.Options{Split: "*"}, c.want, "")
		checkFirstRows(t, filepath.Join(dir, c.name), storage.Options{}, c.want, "")
	}
	for _, harmless := range []string{"chunksize: 5", "sample_by: document", "license: mit", `quotechar: '"'`} {
		checkFirstRows(t, writeWithCard(t, harmless, "a.csv", table), storage.Options{}, rows, "are ignored")
	}
}
