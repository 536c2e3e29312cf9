package compat

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
)

// nullString is a nullable string whose MarshalText output is the same for null and for "". To keep them distinct,
// FromStructs must store an actual null.
type nullString struct {
	text  string
	valid bool
}

func (s nullString) MarshalText() ([]byte, error) { return []byte(s.text), nil }

func (s *nullString) UnmarshalText(text []byte) error {
	*s = nullString{string(text), true}
	return nil
}

func (s nullString) MarshalJSON() ([]byte, error) {
	if !s.valid {
		return []byte("null"), nil
	}
	return json.Marshal(s.text)
}

func (s *nullString) UnmarshalJSON(text []byte) error {
	*s = nullString{valid: string(text) != "null"}
	return json.Unmarshal(text, &s.text)
}

func TestShardsDistinguishNullFromEmptyString(t *testing.T) {
	type row struct{ Name nullString }
	want := []row{{nullString{"a", true}}, {nullString{"", true}}, {}}
	forReleasesSince(t, ninth, func(t *testing.T, r release) {
		if r.isRecording() {
			b, err := batch.FromStructs(batch.Step{Samples: indexesUpTo(len(want))}, want)
			check(t, err)
			w, err := shards.Create(r.path("nullable"), shards.WriterConfig{})
			check(t, err)
			check(t, w.WriteBatch(b))
			check(t, w.Close())
		}
		got, err := batch.Scan[row](readAll(t, r.path("nullable"), shards.Options{Nulls: true}))
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("Scan = %v, %v; want %v", got, err, want)
		}
	})
}
