package structtest

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
)

// stars is a rating. It has no MarshalJSON method, and its UnmarshalJSON method rejects values above 5.
type stars int64

func (s *stars) UnmarshalJSON(text []byte) error {
	n, err := strconv.Atoi(string(text))
	if err != nil || n > 5 {
		return fmt.Errorf("invalid rating %s", text)
	}
	*s = stars(n)
	return nil
}

// checkRoundTrip checks that values are unchanged by FromStructs followed by Scan, both directly and after being
// written to shards.
func checkRoundTrip[T any](t *testing.T, values ...T) {
	t.Helper()
	var rows table[one[T]]
	for _, v := range values {
		rows = append(rows, one[T]{v})
	}
	checkScan(t, pipeline.Own("rows", rows), defaultConfig, rows...)
	checkScan(t, copyToShards(t, pipeline.Own("rows", rows), defaultConfig), defaultConfig, rows...)
}

// optional is a nullable value. It is encoded as JSON null unless Valid is set.
type optional[T any] struct {
	Value T
	Valid bool
}

func (o optional[T]) MarshalJSON() ([]byte, error) {
	if !o.Valid {
		return []byte("null"), nil
	}
	return json.Marshal(o.Value)
}

func (o *optional[T]) UnmarshalJSON(text []byte) error {
	o.Valid = string(text) != "null"
	return json.Unmarshal(text, &o.Value)
}

// nullID is a nullable integer. As with uuid.NullUUID, its UnmarshalText cannot parse the text that MarshalText
// returns for null.
type nullID struct{ optional[int] }

func (n nullID) MarshalText() ([]byte, error) { return n.MarshalJSON() }

func (n *nullID) UnmarshalText(text []byte) (err error) {
	n.Valid = true
	n.Value, err = strconv.Atoi(string(text))
	return err
}

// nullName is a nullable string. A round trip through MarshalText and UnmarshalText turns null into a valid empty
// string.
type nullName struct{ optional[string] }

func (n nullName) MarshalText() ([]byte, error) { return []byte(n.Value), nil }

func (n *nullName) UnmarshalText(text []byte) error {
	n.Value, n.Valid = string(text), true
	return nil
}

// nullWord is a nullable string whose UnmarshalText decodes the empty string as null.
type nullWord struct{ nullName }

func (n *nullWord) UnmarshalText(text []byte) error {
	n.Value, n.Valid = string(text), len(text) > 0
	return nil
}

func TestTypesWithUnmarshalersRoundTripThroughShards(t *testing.T) {
	checkRoundTrip(t, stars(4))
	checkRoundTrip(t, []*stars{new(stars(4)), nil}, nil)
	age, empty := optional[int]{41, true}, nullName{optional[string]{"", true}}
	checkRoundTrip(t, age, optional[int]{})
	checkRoundTrip(t, []one[optional[int]]{{age}, {}})
	checkRoundTrip(t, map[string]nullID{"a": {age}, "b": {}})
	checkRoundTrip(t, nullID{age}, nullID{})
	checkRoundTrip(t, empty, nullName{})
	checkRoundTrip(t, nullWord{})
	checkScanFails[one[label]](t, pipeline.Own("rows", table[one[optional[int]]]{{}}), defaultConfig) // label would decode null as 0
}

func TestConcatTracksSourceFormatPerRow(t *testing.T) {
	both := pipeline.Concat(newTextDataset(t, "a.jsonl", `{"X": 4}`, `{"X": 99}`), newParquetDataset(t, one[int64]{3}))
	for _, cfg := range []pipeline.Config{defaultConfig, copyConfig} {
		checkScanFails[one[stars]](t, both, cfg)
		checkScan(t, both, cfg, one[cents]{400}, one[cents]{9900}, one[cents]{3})
	}
	relabel := func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
		clear(b.Sources)
		return b, nil
	}
	checkScanFails[one[cents]](t, both, pipeline.Config{Transform: relabel})
}

func TestLongDecimalsAreRoundedUnlessReadAsStrings(t *testing.T) {
	const long = "1.123456789012345678"
	file := newTextDataset(t, "a.csv", "id,x", "1,"+long)
	checkScan(t, file, defaultConfig, one[json.Number]{"1.1234567890123457"})
	checkScan(t, file, pipeline.Config{Options: shards.Options{Types: map[string]string{"x": "string"}}}, one[json.Number]{long})
}
