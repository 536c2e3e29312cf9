package compat

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
)

// markedNumber is an integer whose value reveals which method decoded it: UnmarshalJSON adds 100, and UnmarshalCSV
// adds 200.
type markedNumber int

func (n *markedNumber) UnmarshalJSON(text []byte) error { return n.parse(string(text), 100) }
func (n *markedNumber) UnmarshalCSV(text string) error  { return n.parse(text, 200) }

func (n *markedNumber) parse(text string, mark int) error {
	value, err := strconv.Atoi(text)
	*n = markedNumber(mark + value)
	return err
}

// markedRow is a row whose UnmarshalJSON method adds 1000 to ID, so that tests can detect the call. Scan calls that
// method for JSON sources, but not for sources of unknown format.
type markedRow struct{ ID markedNumber }

func (r *markedRow) UnmarshalJSON(text []byte) error {
	type withoutMethods markedRow
	err := json.Unmarshal(text, (*withoutMethods)(r))
	r.ID += 1000
	return err
}

// Shard files record the format that they were converted from. Scan uses that format to choose between UnmarshalJSON
// and UnmarshalCSV.
func TestScanUsesRecordedSourceFormat(t *testing.T) {
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{"a.jsonl": "{\"id\": 2}\n{\"id\": 3}\n", "a.csv": "id,name\n4,a\n5,b\n"})
	jsonFile, csvFile, arrowFile := filepath.Join(dir, "a.jsonl"), filepath.Join(dir, "a.csv"), second.path("data/table.arrow")
	cases := []struct {
		name    string
		sources []string
		plain   string // the expected rows when scanned into structs without methods
		marked  string // the expected rows as markedRow, or "" if Scan must fail because of mixed formats
	}{
		{"binary", []string{arrowFile}, "[{0} {1}]", "[{0} {1}]"},
		{"json", []string{jsonFile}, "[{2} {3}]", "[{1102} {1103}]"},
		{"csv", []string{csvFile}, "[{4} {5}]", "[{204} {205}]"},
		{"mixed", []string{arrowFile, csvFile}, "[{0} {1} {4} {5}]", ""},
	}
	forReleasesSince(t, eighth, func(t *testing.T, r release) {
		for _, c := range cases {
			t.Run(c.name, func(t *testing.T) {
				path := r.path("formats/" + c.name)
				if r.isRecording() {
					copyIDs(t, path, c.sources)
				}
				b := readAll(t, path, shards.Options{})
				plain, err := batch.Scan[struct{ ID int }](b)
				if err != nil || fmt.Sprint(plain) != c.plain {
					t.Errorf("Scan without methods = %v, %v; want %s", plain, err, c.plain)
				}
				marked, err := batch.Scan[markedRow](b)
				if c.marked == "" {
					if err == nil || !strings.Contains(err.Error(), "ID") {
						t.Errorf("Scan with methods = %v, %v; want an error that names the field ID", marked, err)
					}
				} else if err != nil || fmt.Sprint(marked) != c.marked {
					t.Errorf("Scan with methods = %v, %v; want %s", marked, err, c.marked)
				}
			})
		}
	})
}

// copyIDs copies the "id" column from the first two rows of each source into new shard files at path.
func copyIDs(t *testing.T, path string, sources []string) {
	w, err := shards.Create(path, shards.WriterConfig{})
	check(t, err)
	for _, source := range sources {
		table, err := shards.Open(source, shards.Options{Columns: []string{"id"}, Cache: t.TempDir()})
		check(t, err)
		check(t, w.Copy(t.Context(), table, batch.Step{Samples: indexesUpTo(2)}))
		check(t, table.Close())
	}
	check(t, w.Close())
}

// readAll returns all rows of a dataset, in a batch that is valid until the test ends.
func readAll(t *testing.T, path string, opts shards.Options) *batch.Batch {
	opts.Cache = t.TempDir()
	table, err := shards.Open(path, opts)
	check(t, err)
	t.Cleanup(func() { check(t, table.Close()) })
	b, err := table.Read(t.Context(), batch.Step{Samples: indexesUpTo(table.Len())})
	check(t, err)
	t.Cleanup(b.Release)
	return b
}

func writeFiles(t *testing.T, dir string, contents map[string]string) {
	check(t, os.MkdirAll(dir, 0o777))
	for name, content := range contents {
		check(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o666))
	}
}
