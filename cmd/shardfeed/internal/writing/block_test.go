package writing

import (
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/write/typed"
)

// newLetterSource returns a Source whose column "letter" contains "a", "b" and "c". Its Release function increments
// *releases.
func newLetterSource(releases *int) Source {
	piece := typed.Piece{Column: batch.Strings("letter", []string{"a", "b", "c"}), Kind: "string"}
	column := func(key string) (typed.Column, bool, error) {
		return typed.Column{Name: key, Pieces: []typed.Piece{piece}}, key == "letter", nil
	}
	return Source{Column: column, Rows: 3, Release: func() { *releases++ }}
}

// encodeReferenceBlock encodes a block that contains no values, only references to the given rows of the source
// column named key.
func encodeReferenceBlock(key string, rows ...int32) string {
	var cells []int32
	for _, row := range rows {
		cells = append(cells, 0, row)
	}
	header := `{"rows":2,"columns":[{"name":"x","cells":true,"pieces":[{"source":"` + key + `"}]}]}`
	return header + "\n" + string(batch.Values("", cells).Data)
}

func TestBlockDigestDependsOnlyOnValues(t *testing.T) {
	var held BlockStore
	releases := 0
	digest := func(block string) string {
		t.Helper()
		number, err := held.Put(strings.NewReader(block), newLetterSource(&releases))
		if err != nil {
			t.Fatal(err)
		}
		hash, err := held.Digest(number, true)
		if _, again := held.Digest(number, false); err != nil || again == nil {
			t.Fatalf("the first digest returns %v, and the second %v", err, again)
		}
		return hash
	}
	made := `{"rows":2,"columns":[{"name":"x","pieces":[{"kind":"string","type":"uint8","shape":[-1],"rows":2}]}]}` + "\n"
	made += string(batch.Values("", []int32{0, 1, 2}).Data) + "ca"
	if digest(encodeReferenceBlock("letter", 2, 0)) != digest(made) {
		t.Error("references to source rows and equal inline values have different digests")
	}
	if digest(encodeReferenceBlock("letter", 2, 0)) == digest(encodeReferenceBlock("letter", 2, 1)) {
		t.Error("different rows have the same digest")
	}
	if releases != 4 {
		t.Errorf("%d of 4 sources were released", releases)
	}
}

func TestBlockStoreRejectsMalformedBlocks(t *testing.T) {
	for want, block := range map[string]string{
		"a value index that is out of range": encodeReferenceBlock("letter", 0, 3),
		`refers to column "other"`:           encodeReferenceBlock("other", 0, 1),
		"incomplete":                         encodeReferenceBlock("letter", 0),
		"too few values":                     `{"rows":4,"columns":[{"name":"x","pieces":[{"source":"letter"}]}]}` + "\n",
	} {
		_, err := new(BlockStore).Put(strings.NewReader(block), newLetterSource(new(int)))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
