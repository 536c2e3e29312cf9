package tables_test

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

// writeCSVs writes one CSV file for each slice, with its values in column "a", and returns the directory. The rows
// are padded, so that a few of them fill the file prefix that Open samples to infer types.
func writeCSVs(t *testing.T, files ...[]string) string {
	dir := t.TempDir()
	for i, values := range files {
		end := "," + strings.Repeat("x", 1<<14) + "\n"
		text := "a,pad\n" + strings.Join(values, end) + end
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprint(i, ".csv")), []byte(text), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// formatTypedRows returns one string per row, with the type and the bytes of the value in column "a".
func formatTypedRows(t *testing.T, table *storage.Table) (rows []string) {
	for row := range table.Len() {
		b, err := table.Read(t.Context(), batch.Step{Samples: []int{row}})
		if err != nil {
			t.Fatal(err)
		}
		c := table.Columns()[0]
		rows = append(rows, fmt.Sprintf("%v %v %x", c.Kind, c.Type, b.Column("a").Data))
		b.Release()
	}
	return rows
}

// readFilesSeparately reads each file in dir with a separate Stream, as the parallel tasks of Python's
// shardfeed.write do. It formats the rows with formatTypedRows.
func readFilesSeparately(t *testing.T, dir string, opts storage.Options) (rows []string, err error) {
	listing, err := storage.List(dir, opts)
	if err != nil {
		return nil, err
	}
	opts.Snapshot = listing.Snapshot
	first, err := storage.OpenExact(dir, opts, nil)
	if err != nil {
		return nil, err
	}
	defer first.Close()
	if !listing.Uncounted || listing.Files != len(first.Files()) {
		t.Errorf("the listing is %+v", listing)
	}
	known, err := first.Known()
	if err != nil {
		return nil, err
	}
	for _, file := range first.Files() {
		stream, err := storage.OpenExact(dir, opts, known)
		if err != nil {
			return nil, err
		}
		defer stream.Close()
		scanner := stream.Scan(t.Context(), []string{file.Name}, 0, storage.WindowLimit{})
		w, err := scanner.Next()
		for ; err == nil; w, err = scanner.Next() {
			rows = append(rows, formatTypedRows(t, w.Table)...)
			w.Close()
		}
		if err != io.EOF {
			return nil, err
		}
	}
	return rows, nil
}

// Reading each CSV file with a separate Stream returns the same rows as Open. If a late value does not fit the
// inferred column type, the read may instead fail with an error that suggests Options.Types.
func TestPerFileStreamsMatchOpen(t *testing.T) {
	const inexact, unsigned = "9007199254740993", "18446744073709551615"
	heads := []string{"1.5", "1e3", "3", "-3", inexact, unsigned, "true", "word", ""}
	lates := []string{
		"2.5", `"2,5"`, "4", "-4", "007", "+4", " 4", "-0", inexact, inexact + ".5", unsigned, "9223372036854775808",
		"100000000000000000000", "1e999", "1e-999", "inf", "NaN", "NA", "false", "2024-01-02", "", `""`,
	}
	fits := map[[2]string]bool{{"1.5", "2.5"}: true, {"1.5", "4"}: true, {"1.5", ""}: true, {"3", inexact}: true, {"word", "007"}: true}
	isSelected := long.OneIn(t, 3)
	stride := storagetest.LongOrQuick(t, 4, 8)
	for i, head := range heads {
		for k, late := range lates {
			// test every pair for floats, which accept the most values
			if head != "1.5" && (i+k)%stride != 0 && !fits[[2]string{head, late}] {
				continue
			}
			if !isSelected() {
				continue
			}
			opts := storage.Options{Cache: t.TempDir(), Columns: []string{"a"}, Whole: true, Nulls: true, Warn: func(string) {}}
			first := slices.Repeat([]string{head}, 3)
			for place, files := range map[string][][]string{
				"a file of its own": {first, {late}},
				"the end of a file": {first, {head, head, head, late}},
			} {
				dir := writeCSVs(t, files...)
				got, err := readFilesSeparately(t, dir, opts)
				if err != nil {
					if fits[[2]string{head, late}] || !strings.Contains(err.Error(), "Options.Types") {
						t.Errorf("%s, then %s in %s: %v", head, late, place, err)
					}
					continue
				}
				table := storagetest.MustOpen(t, dir, opts)
				if want := formatTypedRows(t, table); !slices.Equal(got, want) {
					t.Errorf("%s, then %s in %s: got %q, want %q", head, late, place, slices.Compact(got), slices.Compact(want))
				}
			}
		}
	}
}

// Open infers uint64 only if a value above the int64 range appears near the start of a file. Reading the files with
// separate Streams must match Open, or fail with an error that suggests Options.Types.
func TestPerFileStreamsMatchOpenForUint64(t *testing.T) {
	const unsigned = "18446744073709551615"
	opts := storage.Options{Cache: t.TempDir(), Columns: []string{"a"}, Whole: true}
	_, err := readFilesSeparately(t, writeCSVs(t, []string{"3", "3", "3", unsigned}, []string{"3"}), opts)
	if err == nil || !strings.Contains(err.Error(), "Options.Types") {
		t.Errorf("a late value: %v", err)
	}
	for _, dir := range []string{writeCSVs(t, []string{unsigned}, []string{"3"}), writeCSVs(t, []string{"3", "3", "3", unsigned})} {
		got, err := readFilesSeparately(t, dir, opts)
		if want := formatTypedRows(t, storagetest.MustOpen(t, dir, opts)); err != nil || !slices.Equal(got, want) {
			t.Errorf("got %q and the error %v, want %q", got, err, want)
		}
	}
}
