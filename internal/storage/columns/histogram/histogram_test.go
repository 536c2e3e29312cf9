package histogram

import (
	"encoding/binary"
	"errors"
	"maps"
	"math"
	"reflect"
	"slices"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

const example = "\x03\x02ab\x02" + "\x01x\x05\x00\x02\xac\x02\x01" + "\x01y\x00"

func withChecksum(text string) []byte {
	return binary.LittleEndian.AppendUint32([]byte(text), checksum([]byte(text)))
}

func TestFormatAndParse(t *testing.T) {
	counts := Encode(map[int]int{0: 2, 300: 1})
	want := []Shard{{3, "ab", map[string]Counts{"x": counts, "y": counts}}}
	data := withChecksum("shardfeed lengths 1\n" + example)
	if got, err := Parse(data, 1); err != nil || !reflect.DeepEqual(got, want) || !slices.Equal(Format(want), data) {
		t.Errorf("got %v, %v and %q", got, err, Format(want))
	}
	for i := range data {
		flipped := slices.Clone(data)
		flipped[i] ^= 2
		for _, bad := range [][]byte{data[:i], flipped} {
			if _, err := Parse(bad, 1); !errors.Is(err, ErrDamaged) {
				t.Errorf("Parse(%q) returned %v, want ErrDamaged", bad, err)
			}
		}
	}
	if _, err := Parse(withChecksum(magicPrefix+"2\n"), 1); !errors.Is(err, ErrNewer) {
		t.Errorf("version 2: got %v, want ErrNewer", err)
	}
}

// FuzzParse checks that any histogram that parses can be encoded and parsed again. It appends a valid checksum to
// each input, so that the input is not rejected before parsing.
func FuzzParse(f *testing.F) {
	f.Add(example, 1)
	f.Add(example+example, 2)
	f.Fuzz(func(t *testing.T, body string, count int) {
		shards, _ := Parse(withChecksum(magic+body), count)
		if data := Format(shards); data != nil {
			if _, err := Parse(data, count); err != nil {
				t.Fatalf("written again: %v", err)
			}
		}
		for _, s := range shards {
			for _, counts := range s.Columns {
				rows, again := map[int]int{}, map[int]int{}
				total, err := counts.AddTo(rows, math.MaxInt)
				if n, other := Encode(rows).AddTo(again, math.MaxInt); err == nil && (other != nil || n != total || !maps.Equal(rows, again)) {
					t.Fatalf("%v became %v, %v", rows, again, other)
				}
			}
		}
	})
}
