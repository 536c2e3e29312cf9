package coltype_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
)

// inferColumnType infers the type of a column named "x" from Python values that are encoded as tagged JSON, and sets
// the given facts on it.
func inferColumnType(facts coltype.Facts, texts ...string) []coltype.Type {
	key := coltype.Type{Base: coltype.Base{Name: "x"}}
	for _, text := range texts {
		var v value.Buffer
		v.ParseTagged([]byte(text), nil)
		key.Add(v, coltype.Origin{Facts: coltype.FromPython})
	}
	key.Facts |= facts
	return []coltype.Type{key}
}

// formatFieldType formats the storage type of f for comparison. Struct fields are sorted by name, and optional fields
// are marked with "?".
func formatFieldType(f coltype.Field) string {
	text := string(f.Kind)
	switch f.Kind {
	case coltype.Number:
		text = f.Number.String()
	case coltype.Decimal:
		text = fmt.Sprintf("decimal(%d)", f.Scale)
	case coltype.List:
		text = fmt.Sprintf("[%.0d]%s", f.Size, formatFieldType(f.Of[0]))
	case coltype.Struct:
		var fields []string
		for _, field := range f.Of {
			fields = append(fields, field.Name+" "+formatFieldType(field))
		}
		slices.Sort(fields)
		text = "{" + strings.Join(fields, ", ") + "}"
	}
	if f.Meaning.Optional {
		text += "?"
	}
	if f.Exact {
		text += " exact"
	}
	return text
}

func formatStorageType(keys []coltype.Type) string {
	return formatFieldType(coltype.Fields(keys, true)[0])
}

const (
	wide   = `{"$$tensor":["int8",{"$$bytes":["AQI="]},1,2]}`
	tall   = `{"$$tensor":["int8",{"$$bytes":["AQI="]},2,1]}`
	vector = `{"$$tensor":["int8",{"$$bytes":["AQI="]},2]}`
)

// examples lists column values and their expected storage type.
var examples = []struct{ values, want string }{
	{`1 null 2`, "int64"},
	{`1 2.5`, "float64"},
	{`1 18446744073709551615`, "uint64"},
	{`-1 18446744073709551615`, "tagged"},
	{`true false`, "uint8"},
	{`[1,2] [3,4]`, "[2]int64"},
	{`[1,2] [] [3]`, "[]int64"},
	{`[1] ["a"]`, "[]tagged"},
	{`{"$$decimal":["1.5"]} {"$$decimal":["1.25"]}`, "decimal(2) exact"},
	{`{"a":1} {"a":2.5,"b":"x"}`, "{a float64, b string?} exact"},
	{`[{"a":1}] [{"a":null}]`, "[]{a int64}"},
	{`[{"a":1}] [{"b":2}] [{"a":null}]`, "[]tagged"},
	{`[{"f":{"a":1}}] [{"f":{"b":2}}]`, "[]{f tagged}"},
	{`[{"a":1,"b":2}] [{"b":2,"a":1}]`, "[]tagged"},
	{`[{"a":1}] [{"b":{"$$bytes":["AQI="]}}]`, "[]{a int64?, b binary?}"},
	{wide + " " + wide, "[1][2]int8"},
	{wide + " " + tall, "[][]int8"},
}

func TestInferredTypeIgnoresRowOrderAndBlockSplit(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, e := range examples {
		values := strings.Fields(e.values)
		for range 20 {
			random.Shuffle(len(values), func(i, j int) { values[i], values[j] = values[j], values[i] })
			cut := random.IntN(len(values) + 1)
			keys, err := coltype.WidenKeys(inferColumnType(0, values[:cut]...), inferColumnType(0, values[cut:]...))
			if err != nil {
				t.Fatal(err)
			}
			if got := formatStorageType(keys); got != e.want {
				t.Errorf("%v and then %v are stored as %s, want %s", values[:cut], values[cut:], got, e.want)
				break
			}
		}
	}
}

func TestColumnTypesSurviveJSONRoundTrip(t *testing.T) {
	for _, e := range examples {
		keys := inferColumnType(0, strings.Fields(e.values)...)
		record, err := json.Marshal(keys)
		if err != nil {
			t.Fatal(err)
		}
		var read []coltype.Type
		if err := json.Unmarshal(record, &read); err != nil {
			t.Fatal(err)
		}
		if !coltype.Equal(coltype.Fields(read, true), coltype.Fields(keys, true)) {
			t.Errorf("the record %s has other fields than %s", record, e.values)
		}
	}
}

func TestWidenKeysRejectsIncompatibleTypes(t *testing.T) {
	for _, e := range [][3]string{
		{`1`, `"a"`, `column "x" is text, but was int64 in earlier rows`},
		{`0.5`, `9007199254740993`, "the integer 9007199254740993, which float64 cannot represent exactly"},
		{wide, vector, "has shape [2], but earlier rows have shape [1 2]"},
	} {
		if _, err := coltype.WidenKeys(inferColumnType(0, e[0]), inferColumnType(0, e[1])); err == nil || !strings.Contains(err.Error(), e[2]) {
			t.Errorf("%s and %s give the error %v, want %q", e[0], e[1], err, e[2])
		}
		if _, err := coltype.WidenKeys(inferColumnType(coltype.Mixed, e[0]), inferColumnType(0, e[1])); err != nil {
			t.Errorf("%s and %s from a source that allows any type: %v", e[0], e[1], err)
		}
	}
}
