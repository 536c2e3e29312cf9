package manifest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func exampleManifest() *Manifest {
	return &Manifest{
		Schema: []batch.Field{{Name: "image", Type: batch.Uint8, Shape: []int{28, 28}}, {Name: "label", Type: batch.Int64}},
		Shards: []Shard{{"part-00000.arrow", 10, 8_000, "00c0ffee"}, {"part-00001.arrow", 3, 2_500, "deadbeef"}},
	}
}

// exampleJSON is the encoding of exampleManifest. Other programs read this format, so it must not change.
const exampleJSON = `{
 "version": 1,
 "schema": [
  {
   "name": "image",
   "type": "uint8",
   "shape": [
    28,
    28
   ]
  },
  {
   "name": "label",
   "type": "int64"
  }
 ],
 "shards": [
  {
   "name": "part-00000.arrow",
   "rows": 10,
   "bytes": 8000,
   "crc32c": "00c0ffee"
  },
  {
   "name": "part-00001.arrow",
   "rows": 3,
   "bytes": 2500,
   "crc32c": "deadbeef"
  }
 ]
}
`

func TestWriteAndRead(t *testing.T) {
	dir := t.TempDir()
	if err := exampleManifest().Write(dir, true); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(filepath.Join(dir, Name)); string(got) != exampleJSON {
		t.Errorf("the manifest file contains %s (error %v), want %s", got, err, exampleJSON)
	}
	m, err := Read(dir)
	if err != nil {
		t.Fatal(err)
	}
	if want := exampleManifest(); !reflect.DeepEqual(m.Schema, want.Schema) || !reflect.DeepEqual(m.Shards, want.Shards) ||
		m.Path() != slashpath.Join(dir, Name) {
		t.Errorf("%+v, want %+v", m, want)
	}
	if s := m.Find("elsewhere/part-00001.arrow"); s == nil || s.Rows != 3 || s.CRC32C != FormatChecksum(0xdeadbeef) {
		t.Errorf("Find = %+v, want the entry for part-00001.arrow", s)
	}
	if m.Find("part-00002.arrow") != nil || (*Manifest)(nil).Find("part-00000.arrow") != nil {
		t.Error("Find returned an entry for a shard that isn't listed")
	}
	files := []string{filepath.Join(dir, "part-00001.arrow"), filepath.Join(dir, "more.arrow")}
	if got := m.Missing(files); len(got) != 1 || got[0] != slashpath.Join(dir, "part-00000.arrow") {
		t.Errorf("Missing = %q, want only part-00000.arrow", got)
	}
	if got := (*Manifest)(nil).Missing(files); got != nil {
		t.Errorf("a nil manifest misses %q", got)
	}
}

func TestFormatChecksum(t *testing.T) {
	if got := FormatChecksum(0xff); got != "000000ff" {
		t.Errorf("FormatChecksum(0xff) = %s, want 000000ff", got)
	}
}

func TestReadRejectsInvalidManifest(t *testing.T) {
	for _, tt := range []struct{ name, old, new, want string }{
		{"no JSON", `{`, `[`, "malformed JSON: "},
		{"more after the end", "]\n}\n", "]\n}\n{}", "malformed JSON: "},
		{"another version", `"version": 1`, `"version": 3`, "unsupported format version 3: expected version 1 or 2"},
		{"no version", `"version": 1,`, ``, "unsupported format version 0: expected version 1 or 2"},
		{"an unknown key", `"rows": 10`, `"rows": 10, "cols": 1`, `malformed JSON: json: unknown field "cols"`},
		{"an unknown type", `"int64"`, `"int65"`, `malformed JSON: batch: unknown data type "int65"`},
		{"a column without a name", `"name": "label"`, `"name": ""`, "invalid schema: batch: column name must not be empty"},
		{"a column twice", `"name": "label"`, `"name": "image"`, "invalid schema: batch: duplicate column name image"},
		{"too large a row", `28,`, `9223372036854775807,`, "invalid schema: batch: column image"},
		{"a negative shape", `28,`, `-28,`, "invalid schema: batch: column image"},
		{"a path", `part-00001.arrow`, `../part-00001.arrow`, `invalid shard name "../part-00001.arrow": must refer to a file in the same directory`},
		{"a path of Windows", `part-00001.arrow`, `..\\part-00001.arrow`, `invalid shard name "..\\part-00001.arrow": must refer to a file in the same directory`},
		{"no name", `part-00001.arrow`, ``, `invalid shard name "": must refer to a file`},
		{"the directory", `part-00001.arrow`, `.`, `invalid shard name ".": must refer to a file`},
		{"the parent directory", `part-00001.arrow`, `..`, `invalid shard name "..": must refer to a file`},
		{"a shard twice", `part-00001.arrow`, `part-00000.arrow`, "shard part-00000.arrow is listed twice"},
		{"negative rows", `"rows": 10`, `"rows": -10`, "shard part-00000.arrow has a negative size: -10 rows"},
		{"negative bytes", `"bytes": 8000`, `"bytes": -1`, "shard part-00000.arrow has a negative size: 10 rows, -1 bytes"},
		{"too many rows", `"rows": 10`, `"rows": 9223372036854775808`, "malformed JSON: "},
		{"half a row", `"rows": 10`, `"rows": 1.5`, "malformed JSON: "},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()
			changed := strings.Replace(exampleJSON, tt.old, tt.new, 1)
			if changed == exampleJSON {
				t.Fatal("nothing is changed")
			}
			if err := os.WriteFile(filepath.Join(dir, Name), []byte(changed), 0o666); err != nil {
				t.Fatal(err)
			}
			_, err := Read(dir)
			if err == nil || !strings.HasPrefix(err.Error(), "manifest: "+slashpath.Join(dir, Name)+": "+tt.want) {
				t.Errorf("%v, want %s", err, tt.want)
			}
		})
	}
}

func TestReadMissingManifest(t *testing.T) {
	if _, err := Read(t.TempDir()); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Read of an empty directory returned %v, want fs.ErrNotExist", err)
	}
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, Name), 0o777); err != nil {
		t.Fatal(err)
	}
	if _, err := Read(dir); err == nil || errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a directory of that name: %v", err)
	}
}

func TestReadRejectsOversizedManifest(t *testing.T) {
	needs.Unix(t, "files that are sparse by default")
	dir := t.TempDir()
	name := filepath.Join(dir, Name)
	if err := os.WriteFile(name, []byte(exampleJSON), 0o666); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(name, 1<<40); err != nil { // a sparse file
		t.Skipf("this file system can't store a sparse file of 1 TiB: %v", err)
	}
	if _, err := Read(dir); err == nil || !strings.Contains(err.Error(), "too large: 1099511627776 bytes (the limit is 268435456)") {
		t.Errorf("Read returned %v, want an error about the size limit", err)
	}
}

// TestInvalidManifestUsesBoundedMemory checks that parse rejects 10 MiB of empty entries without allocating more than
// 1 MiB.
func TestInvalidManifestUsesBoundedMemory(t *testing.T) {
	nothing := strings.TrimSuffix(strings.Repeat("{},", 10<<20/3), ",")
	for _, list := range []string{"schema", "shards"} {
		text := strings.NewReader(`{"version": 1, "` + list + `": [` + nothing + `]}`)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		if _, err := parse(text); err == nil {
			t.Errorf("empty %s: no error", list)
		}
		runtime.ReadMemStats(&after)
		if grown := after.TotalAlloc - before.TotalAlloc; grown > 1<<20 {
			t.Errorf("empty %s: %d bytes allocated for %d bytes of JSON", list, grown, text.Size())
		}
	}
}

func TestLargeManifestRoundTrip(t *testing.T) {
	dir := t.TempDir()
	want := &Manifest{Schema: []batch.Field{{Name: "x", Type: batch.Int8}}}
	long := strings.Repeat("x", 3000)
	for i := range 25_000 { // as large as a manifest of 700,000 shards with short names
		want.Shards = append(want.Shards, Shard{fmt.Sprintf("%s-%d.arrow", long, i), 1, 500, "00c0ffee"})
	}
	if err := want.Write(dir, true); err != nil {
		t.Fatal(err)
	}
	m, err := Read(dir)
	if err != nil || !slices.Equal(m.Shards, want.Shards) {
		t.Errorf("Read returned other shards than were written, or failed: %v", err)
	}
}

// FuzzParse checks that any manifest that parse accepts has a valid schema and valid shard entries, which Open relies
// on, and that it can be marshaled and parsed again.
func FuzzParse(f *testing.F) {
	f.Add([]byte(exampleJSON))
	f.Add([]byte(`{"version":1,"schema":[],"shards":[]}`))
	f.Add([]byte(`{"version":1,"schema":[{"name":"x","type":"float16","shape":[0]}],"shards":[{"name":"a"}]}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		m, err := parse(bytes.NewReader(text))
		if err != nil {
			return
		}
		for _, s := range m.Shards {
			if filepath.Base(s.Name) != s.Name || s.Rows < 0 || s.Bytes < 0 || m.Find(s.Name) == nil {
				t.Errorf("parse accepted the invalid shard entry %+v", s)
			}
		}
		if _, err := batch.NewLayout(m.Schema, 1); err != nil {
			t.Error(err)
		}
		again, err := json.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		back, err := parse(bytes.NewReader(again))
		if err != nil || len(back.Shards) != len(m.Shards) || len(back.Schema) != len(m.Schema) {
			t.Errorf("%s: %v", again, err)
		}
	})
}
