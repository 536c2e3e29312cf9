//go:build !race && !nocloud

package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// A dataset that is converted and indexed directly into S3, GCS or Azure storage reads back unchanged.
func TestObjectStorageRoundTrip(t *testing.T) {
	const rows = 300
	var text []byte
	for i := range rows {
		text = fmt.Appendf(text, `{"i": %d, "text": %q}`+"\n", i, strings.Repeat("x", i%50))
	}
	source := filepath.Join(t.TempDir(), "values.jsonl")
	if err := os.WriteFile(source, text, 0o666); err != nil {
		t.Fatal(err)
	}
	want := computeTableDigests(t, source)
	if want.Rows != rows || len(want.Columns) != 2 || want.Columns[0].SHA256 == "" {
		t.Fatalf("the source has %+v", want)
	}
	local := convertToShards(t, source, filepath.Join(t.TempDir(), "table"))
	if local.Rows != rows || local.Shards != 3 || local.Bytes < 20*rows {
		t.Fatalf("a folder has %+v", local)
	}
	for name, start := range map[string]func(testing.TB) string{
		"versitygw":       testserver.StartVersityGW,
		"fake-gcs-server": testserver.StartGCS,
		"Azurite":         testserver.StartAzurite,
	} {
		t.Run(name, func(t *testing.T) {
			folder := start(t) + "/a b%41+&#é"
			table, index := folder+"/table", folder+"/table.index"
			got := convertToShards(t, source, table)
			longerNames := got.Bytes - local.Bytes // index.json lists longer file names
			if got.Rows != rows || got.Shards != 3 || got.Dir != table || longerNames < 0 || longerNames > 100 {
				t.Errorf("the store has %+v, and a folder %+v", got, local)
			}
			mustRun(t, "index", table, "--out", index)
			for _, url := range []string{table, index} {
				t.Setenv("SHARDFEED_CACHE", t.TempDir()) // an empty cache forces a download
				if got := computeTableDigests(t, url); !reflect.DeepEqual(got, want) {
					t.Errorf("%s has %+v, want %+v", url, got, want)
				}
			}
			mustRun(t, "verify", table, index)
		})
	}
}

type convertSummary struct {
	Rows, Shards, Bytes int
	Dir                 string
}

// convertToShards converts source to shards of 100 rows in out, and returns the command's parsed JSON summary.
func convertToShards(t *testing.T, source, out string) (s convertSummary) {
	t.Helper()
	if err := json.Unmarshal([]byte(mustRun(t, "convert", source, "--rows", "100", "--out", out, "--json")), &s); err != nil {
		t.Fatal(err)
	}
	return s
}

type tableDigests struct {
	Rows    int
	Columns []struct{ Name, SHA256 string }
}

func computeTableDigests(t *testing.T, path string) (d tableDigests) {
	t.Helper()
	if err := json.Unmarshal([]byte(mustRun(t, "inspect", "--json", "--digest", path)), &d); err != nil {
		t.Fatal(err)
	}
	return d
}
