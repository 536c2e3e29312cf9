package index

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"testing"
)

// TestFieldsFromEarlierReleasesAreDecoded checks that decoding preserves every JSON field in the index files of
// earlier releases. The decoder ignores unknown fields, so renaming a field would silently drop its value.
func TestFieldsFromEarlierReleasesAreDecoded(t *testing.T) {
	const fixtures = "../../compat/testdata"
	if _, err := os.Stat(fixtures); errors.Is(err, fs.ErrNotExist) {
		t.Skip("the module that go get downloads omits the compatibility fixtures; run this test in a clone")
	}
	files, _ := filepath.Glob(fixtures + "/*/indexes/*.index")
	if len(files) == 0 {
		t.Fatal("the released indexes are missing")
	}
	for _, file := range files {
		x, err := ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		checkAllFieldsDecoded(t, filepath.Base(file), readIndexJSON(t, file), x)
	}
	var x Index
	if err := json.Unmarshal([]byte(rareFields), &x); err != nil {
		t.Fatal(err)
	}
	checkAllFieldsDecoded(t, "rare fields", []byte(rareFields), &x)
}

// rareFields contains the fields that earlier releases can write, but that the index fixtures lack, for example
// because they require the Hugging Face Hub or large files.
const rareFields = `{
	"options": {"refs": true, "every_index": true},
	"files": {"commit": "0a1b"},
	"groups": {"shared": {"tar": {"images": {"jpg": true}, "raw": {"json": true}}}},
	"flat": {"columns": [{"type": "uint8", "fault": "a", "note": "b"}], "units": [3], "plan": {"only": {"a": true}, "nulls": true}}
}`

// checkAllFieldsDecoded checks that the decoded index x contains every value in text, its original JSON.
func checkAllFieldsDecoded(t *testing.T, name string, text []byte, x *Index) {
	again, err := json.Marshal(x)
	if err != nil {
		t.Fatal(err)
	}
	var stored, read any
	if err := errors.Join(json.Unmarshal(text, &stored), json.Unmarshal(again, &read)); err != nil {
		t.Fatal(err)
	}
	checkJSONSubset(t, name, stored, read)
}

// readIndexJSON returns the decompressed JSON body of an index file.
func readIndexJSON(t *testing.T, file string) []byte {
	content, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	_, body, _ := bytes.Cut(content, []byte("\n"))
	z, err := gzip.NewReader(bytes.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	z.Multistream(false) // the length histograms follow the gzip stream
	text, err := io.ReadAll(z)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// checkJSONSubset checks recursively that every value in the decoded JSON want also appears in got. got may have
// additional fields.
func checkJSONSubset(t *testing.T, path string, want, got any) {
	switch want := want.(type) {
	case map[string]any:
		fields, _ := got.(map[string]any)
		for name, value := range want {
			checkJSONSubset(t, path+" "+name, value, fields[name])
		}
	case []any:
		elements, _ := got.([]any)
		if len(elements) != len(want) {
			t.Errorf("%s: %d elements are stored, and %d are read", path, len(want), len(elements))
			return
		}
		for i := range want {
			checkJSONSubset(t, path, want[i], elements[i])
		}
	default:
		if !reflect.DeepEqual(want, got) {
			t.Errorf("%s: %v is stored, and %v is read", path, want, got)
		}
	}
}
