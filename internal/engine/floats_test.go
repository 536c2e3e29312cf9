package engine_test

import (
	"encoding/json"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// floatFields is a row type that uses the float type F directly, and inside a pointer, a slice, an array and nested
// structs. The CSV test files contain only X.
type floatFields[F any] struct {
	X       F
	Pointer *F
	Slice   []F
	Array   [2]F
	Nested  struct{ X F }
	Structs []struct{ X F }
}

func floatFieldsJSON(number string) string {
	return strings.ReplaceAll(`{"X":#,"Pointer":#,"Slice":[#,1],"Array":[2,#],"Nested":{"X":#},"Structs":[{"X":#}]}`, "#", number)
}

// writeFloatDataset writes a file with one row per number, and returns it as a dataset. kind is "jsonl" or "csv",
// prefixed with "stream." to get a Stream. If typ is not empty, it sets the column types in Options.Types.
func writeFloatDataset(t *testing.T, kind, typ string, numbers ...string) engine.Dataset {
	text, columns := "X\n"+strings.Join(numbers, "\n")+"\n", []string{"X"}
	if strings.HasSuffix(kind, "jsonl") {
		text, columns = "", []string{"X", "Pointer", "Slice", "Array"} // nested columns need no types
		for _, number := range numbers {
			text += floatFieldsJSON(number) + "\n"
		}
	}
	path := filepath.Join(t.TempDir(), "rows."+kind)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	opts := storage.Options{Types: map[string]string{}}
	for _, column := range columns {
		if typ != "" {
			opts.Types[column] = typ
		}
	}
	if strings.HasPrefix(kind, "stream.") {
		return engine.Stream(path, engine.Streaming{Options: opts, Length: len(numbers)})
	}
	return engine.Files(path, opts)
}

// scanFloats scans one epoch of d into values of type T. It also returns the type of column X, and any warnings that
// an option has no effect.
func scanFloats[T any](t *testing.T, d engine.Dataset) (all []T, typ batch.Type, warnings []string, _ error) {
	t.Setenv("SHARDFEED_CACHE", t.TempDir())
	cfg := engine.Config{BatchSize: 2, Order: "sequential"}
	cfg.Warn = func(message string) {
		if strings.Contains(message, "no effect") {
			warnings = append(warnings, message)
		}
	}
	p, err := d.Open(t.Context(), cfg)
	if err != nil {
		return nil, 0, nil, err
	}
	defer p.Close()
	for b, err := range p.Epoch(t.Context(), 0, 0) {
		if err != nil {
			return nil, 0, nil, err
		}
		rows, err := batch.Scan[T](b)
		if err != nil {
			return nil, 0, nil, err
		}
		all, typ = append(all, rows...), b.Column("X").Type
	}
	return all, typ, warnings, nil
}

// checkFloats checks that d contains a row for each number, with the same values that encoding/json decodes. It
// returns the type of column X.
func checkFloats[F any](t *testing.T, kind string, d engine.Dataset, numbers []string) batch.Type {
	if strings.HasSuffix(kind, "csv") {
		return checkFloatRows[struct{ X *F }](t, d, numbers)
	}
	return checkFloatRows[floatFields[F]](t, d, numbers)
}

func checkFloatRows[T any](t *testing.T, d engine.Dataset, numbers []string) batch.Type {
	got, typ, warnings, err := scanFloats[T](t, d)
	if err != nil || warnings != nil {
		t.Fatalf("got error %v and warnings %q", err, warnings)
	}
	for _, number := range numbers {
		var want T
		if err := json.Unmarshal([]byte(floatFieldsJSON(number)), &want); err != nil {
			t.Fatal(err)
		}
		if !slices.ContainsFunc(got, func(row T) bool { return reflect.DeepEqual(row, want) }) {
			t.Errorf("the row for %s is missing from %+v", number, got)
		}
	}
	return typ
}

var floatSourceKinds = []string{"jsonl", "csv", "stream.jsonl", "stream.csv"}

func TestScanRoundsFloatsLikeEncodingJSON(t *testing.T) {
	for name, numbers := range map[string][]string{
		"whole":           {"512", "-123456790"},
		"int64":           {strconv.FormatInt(1<<60+1<<36+1, 10), "9223372036854775807"},
		"uint64":          {strconv.FormatUint(1<<63+1<<39+1, 10), "1"},
		"beyond 64 bits":  {strconv.FormatFloat(math.MaxFloat32, 'f', -1, 32), "100000000000000000000"},
		"with a fraction": {"0.5", "1234567890123456800"},
		"rounded twice":   {"7.038531e-26", "16777217"},
		"limits":          {"3.4028235e+38", "1e-45"},
	} {
		for _, kind := range floatSourceKinds {
			t.Run(name+"/"+kind, func(t *testing.T) {
				d := writeFloatDataset(t, kind, "", numbers...)
				checkFloats[float32](t, kind, d, numbers)
				checkFloats[float64](t, kind, d, numbers)
			})
		}
	}
}

func TestTypesOptionUnifiesIntAndFloatSources(t *testing.T) {
	numbers := []string{"1", "123456790", "0.1", "7.038531e-26"}
	for _, kind := range floatSourceKinds {
		for _, typ := range []string{"float32", "float64"} {
			if typ == "float32" && kind != "jsonl" {
				continue // the CSV and Stream parsers don't support float32
			}
			t.Run(kind+"/"+typ, func(t *testing.T) {
				whole, fractions := writeFloatDataset(t, kind, typ, numbers[:2]...), writeFloatDataset(t, kind, typ, numbers[2:]...)
				sets := []engine.Dataset{engine.Mix([]engine.Dataset{fractions, whole}, []float64{1, 1}, 16)}
				if !strings.HasPrefix(kind, "stream.") {
					sets = append(sets, engine.Concat(whole, whole, fractions))
				}
				for _, d := range sets {
					if got := checkFloats[float32](t, kind, d, numbers); got.String() != typ {
						t.Errorf("the column has type %v, want %s", got, typ)
					}
				}
			})
		}
	}
}

func TestFloatTypeIsIgnoredIfAllSourcesAreIntegers(t *testing.T) {
	whole := writeFloatDataset(t, "jsonl", "float64", "1", "2")
	_, typ, warnings, err := scanFloats[struct{ X int }](t, engine.Concat(whole, whole))
	if typ != batch.Int64 || warnings == nil {
		t.Errorf("got type %v, warnings %q and error %v; want int64 and a warning", typ, warnings, err)
	}
}

func TestFloatConversionErrors(t *testing.T) {
	// Like Arrow files, NumPy files declare their types, so their integers aren't converted like numbers in text
	// files.
	npy := filepath.Join(t.TempDir(), "X.npy")
	header := fmt.Sprintf("\x93NUMPY\x01\x00\x76\x00%-117s\n", "{'descr': '<i8', 'fortran_order': False, 'shape': (1,), }")
	if err := os.WriteFile(npy, []byte(header+"\x01\x00\x00\x01\x00\x00\x00\x00"), 0o600); err != nil {
		t.Fatal(err)
	}
	typed := engine.Files(npy, storage.Options{Types: map[string]string{"X": "float64"}})
	for want, d := range map[string]engine.Dataset{
		`to "float64" in Options.Types`:  engine.Concat(writeFloatDataset(t, "jsonl", "", "1"), writeFloatDataset(t, "jsonl", "", "0.5")),
		"out of range for float32":       engine.Concat(writeFloatDataset(t, "jsonl", "float32", "1"), writeFloatDataset(t, "jsonl", "float32", "1e39")),
		"1e+39 cannot be represented":    writeFloatDataset(t, "jsonl", "", "1e39"),
		`"many": invalid syntax`:         writeFloatDataset(t, "csv", "", "1", "many"),
		"16777217 cannot be represented": engine.Concat(writeFloatDataset(t, "csv", "", "123456790"), typed),
		"convert one of the sources":     engine.Concat(writeFloatDataset(t, "csv", "float64", "0.5"), typed),
	} {
		if _, _, _, err := scanFloats[struct{ X float32 }](t, d); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got error %v, want %q", err, want)
		}
	}
}
