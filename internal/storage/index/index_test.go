package index

import (
	"bytes"
	"os"
	"regexp"
	"strings"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// exampleIndexJSON returns the JSON of the example index in docs/reference/stored-formats.md.
func exampleIndexJSON(tb testing.TB) string {
	page, err := os.ReadFile("../../../docs/reference/stored-formats.md")
	if err != nil {
		tb.Fatal(err)
	}
	return string(regexp.MustCompile("(?s)## Index.*?```json\n(.*?)```").FindSubmatch(page)[1])
}

func TestCorruptIndexIsRejected(t *testing.T) {
	good := compressWithHeader([]byte(exampleIndexJSON(t)))
	if _, err := decode("a.index", good); err != nil {
		t.Fatal(err)
	}
	for i := range good {
		flipped := bytes.Clone(good)
		if flipped[i] ^= 1 << (i % 8); !HasHeader(flipped) {
			t.Errorf("HasHeader = false after flipping a bit in byte %d, want true", i)
		}
		for _, bad := range [][]byte{flipped, good[:i], append(bytes.Clone(good), good[i])} {
			if _, err := decode("a.index", bad); err == nil || !strings.HasPrefix(err.Error(), "a.index: the index") {
				t.Fatalf("at byte %d: %v", i, err)
			}
		}
	}
	if _, err := decode("a.index", bytes.Replace(good, []byte(" 1 "), []byte(" 2 "), 1)); err == nil || !strings.Contains(err.Error(), "version 2") {
		t.Errorf("a newer version: %v", err)
	}
}

// invalidEdits lists {old, new} string replacements that each make the example index invalid.
var invalidEdits = [][2]string{
	{`"shards":`, `"units": [1401], "shards":`},
	{`"0.parquet"`, `"../0.parquet"`}, {`"0.parquet"`, `"/0.parquet"`}, {`"0.parquet"`, `"s3://other/0.parquet"`},
	{`/train/`, `/../other/`}, {`bucket/train/`, `bucket`}, {`9120`, `-1`}, {`9120, `, ``}, {`[1, 1]`, `[1, 5]`},
	{`[0, 0, 1]`, `[0, 0, 2]`}, {`[500, 500, 400]`, `[500]`}, {`4000`, `9223372036854775807`},
	{`"shared": {}`, `"lists": [[0], [2]]`}, {`"parquet"`, `"other"`}, {`"number"`, `"string"`}, {`"type": "int64", `, ``},
}

func TestInconsistentIndexIsRejected(t *testing.T) {
	for _, c := range invalidEdits {
		if _, err := decode("a.index", compressWithHeader([]byte(strings.Replace(exampleIndexJSON(t), c[0], c[1], 1)))); err == nil {
			t.Errorf("decode accepted %s in place of %s", c[1], c[0])
		}
	}
}
