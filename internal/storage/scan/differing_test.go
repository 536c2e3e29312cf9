package scan_test

import (
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
)

func TestRespelledColumnIsRefused(t *testing.T) {
	dir := writeFiles(t, "a.csv", "fare,toll\n8,1\n", "b.csv", "fare,Toll\n7,2\n")
	opts := storage.Options{Columns: []string{"toll"}, Nulls: true, SkipBad: 9}
	checkErrorContains(t, openAndScan(t, dir, opts), `"Toll"`, "differ only in case")
	_, err := storage.Open(dir, opts)
	checkErrorContains(t, err, `"Toll"`, "differ only in case")
	checkStreamMatchesTable(t, dir, storage.Options{Columns: []string{"fare"}}, 1)
}

func TestColumnOfNullsMayHaveAnyType(t *testing.T) {
	type empty struct {
		X *float64 `parquet:"x,optional"`
	}
	dir := writeFiles(t, "a.parquet", singleValueParquet[string](t, `"SPRING"`), "b.parquet", buildParquet[empty](t, `{}`, 1))
	opts := storage.Options{Nulls: true}
	s, _ := mustOpenStream(t, dir, opts)
	if got := strings.Join(columnStrings(t, s, false, "x", 9), " "); got != "SPRING null" {
		t.Errorf("x = %q, want SPRING null", got)
	}
	checkStreamMatchesTable(t, dir, opts, 1)
}

func TestOnlyPartitionsOfIDsKeepLeadingZeros(t *testing.T) {
	dir := writeFiles(t, "month=01/zip=02134/0.csv", "x\n1\n", "month=12/zip=10001/0.csv", "x\n2\n")
	s, _ := mustOpenStream(t, dir, storage.Options{})
	for column, want := range map[string]string{"month": "1 12", "zip": "02134 10001"} {
		if got := strings.Join(columnStrings(t, s, false, column, 9), " "); got != want {
			t.Errorf("%s = %q, want %q", column, got, want)
		}
	}
	checkStreamMatchesTable(t, dir, storage.Options{}, 1)
}
