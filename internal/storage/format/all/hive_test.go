package all

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storagetest/parttest"
)

// TestHivePartitionsBecomeColumns checks that key=value directory names, such as year=2025, are read as columns.
func TestHivePartitionsBecomeColumns(t *testing.T) {
	root := t.TempDir()
	for name, text := range map[string]string{
		"year=2025/kind=a%20b/0.csv":                        "a\n1\n2\n",
		"year=2026/kind=7/0.csv":                            "a\n3\n",
		"year=__HIVE_DEFAULT_PARTITION__/kind=c/more/0.csv": "a,kind\n4,own\n",
	} {
		name = filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(name), 0o777); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	parts, err := detectAndOpen(root, format.Options{})
	if err != nil {
		t.Fatal(err)
	}
	columns, err := parttest.ReadAll(parts)
	if err != nil {
		t.Fatal(err)
	}
	year, kind := columns[1], columns[2]
	if got := batch.View[int64](year.Column); year.Name != "year" || !slices.Equal(got[:3], []int64{2025, 2025, 2026}) || !slices.Equal(year.Null, []bool{false, false, false, true}) {
		t.Errorf("column %s is %v, with the nulls %v", year.Name, got, year.Null)
	}
	if kind.Name != "kind" || string(kind.Data) != "a ba b7own" || !slices.Equal(kind.Offsets, []int32{0, 3, 6, 7, 10}) {
		t.Errorf("column %s is %q", kind.Name, kind.Data)
	}

	// The partition columns are the same whether the path is a subdirectory, a glob pattern or a single file.
	for path, want := range map[string]string{"year=2025": "a year kind", "year=*": "a year kind", "*/*/*.csv": "a year kind", "year=2026/kind=7/0.csv": "a year kind"} {
		parts, err := detectAndOpen(filepath.Join(root, path), format.Options{})
		if err != nil {
			t.Fatal(err)
		}
		columns, err := parttest.ReadAll(parts)
		if err != nil {
			t.Fatal(err)
		}
		names := ""
		for _, c := range columns {
			names += " " + c.Name
		}
		if names != " "+want {
			t.Errorf("%s has the columns%s, want %s", path, names, want)
		}
	}
}
