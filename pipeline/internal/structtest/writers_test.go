// Package structtest tests that Go structs round-trip through files and pipelines. It is separate from package batch
// so that the tests of batch do not depend on the file formats.
package structtest

import (
	"bytes"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
	_ "unsafe" // for go:linkname

	"github.com/gocarina/gocsv"
	"github.com/parquet-go/parquet-go"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/shards"
)

// scanRows is like batch.Scan, but accepts a type that is constructed at run time.
//
//go:linkname scanRows github.com/shardfeed/shardfeed/batch.scanRows
func scanRows(*batch.Batch, reflect.Type) (reflect.Value, error)

// writers maps a file extension to a function that writes rows, a slice of structs, with that format's Go library.
// The function then decodes the file into back, which must have the same length as rows.
var writers = map[string]func(file *bytes.Buffer, rows, back reflect.Value) error{
	"jsonl": func(file *bytes.Buffer, rows, back reflect.Value) error {
		for i := range rows.Len() {
			line, err := json.Marshal(rows.Index(i).Interface())
			if err := errors.Join(err, json.Unmarshal(line, back.Index(i).Addr().Interface())); err != nil {
				return err
			}
			file.Write(append(line, '\n'))
		}
		return nil
	},
	"parquet": func(file *bytes.Buffer, rows, back reflect.Value) (err error) {
		defer recoverAsError(&err)
		w := parquet.NewWriter(file)
		for i := range rows.Len() {
			err = errors.Join(err, w.Write(rows.Index(i).Interface()))
		}
		err = errors.Join(err, w.Close())
		r := parquet.NewReader(bytes.NewReader(file.Bytes()))
		for i := range rows.Len() {
			if failed := r.Read(back.Index(i).Addr().Interface()); failed != io.EOF {
				err = errors.Join(err, failed)
			}
		}
		return err
	},
	"csv": func(file *bytes.Buffer, rows, back reflect.Value) (err error) {
		defer recoverAsError(&err)
		return errors.Join(gocsv.Marshal(rows.Interface(), file), gocsv.UnmarshalBytes(file.Bytes(), back.Addr().Interface()))
	},
}

func recoverAsError(err *error) {
	if p := recover(); p != nil {
		*err = fmt.Errorf("%v", p)
	}
}

var plainLeaves = []any{false, int8(0), int16(0), int32(0), 0, int64(0), uint16(0), uint32(0), uint64(0), float32(0), 0.0, "", "", "", time.Time{}, time.Second, sql.NullString{}}

func randomType(r *rand.Rand, leaves []any, depth int) reflect.Type {
	if depth > 0 {
		switch r.IntN(10) {
		case 0, 1:
			return reflect.SliceOf(randomType(r, leaves, depth-1))
		case 2:
			if t := randomType(r, leaves, depth-1); !slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Map}, t.Kind()) {
				return reflect.PointerTo(t)
			}
		case 3:
			return reflect.MapOf(reflect.TypeOf([]any{"", "", int32(0)}[r.IntN(3)]), randomType(r, leaves, depth-1))
		case 4:
			return randomStruct(r, leaves, 1, depth-1)
		}
	}
	return reflect.TypeOf(leaves[r.IntN(len(leaves))])
}

func randomStruct(r *rand.Rand, leaves []any, minFields, depth int) reflect.Type {
	fields := make([]reflect.StructField, minFields+r.IntN(3))
	for i := range fields {
		f := reflect.StructField{Name: fmt.Sprint("Field", i), Type: randomType(r, leaves, depth)}
		list := ""
		if f.Type.Kind() == reflect.Slice {
			list = ",list"
		}
		for _, tag := range [][2]string{{"json", ",omitempty"}, {"parquet", list}, {"csv", ",omitempty"}} {
			if n := r.IntN(3); n > 0 {
				f.Tag += reflect.StructTag(fmt.Sprintf(`%s:"%[1]s_%d%s" `, tag[0], i, strings.Repeat(tag[1], n-1)))
			}
		}
		fields[i] = f
	}
	return reflect.StructOf(fields)
}

// setRandom fills v recursively with random data. If mayBeZero is set, v is left zero with probability 1/4. Times,
// and pointers stored in maps, are never left zero.
func setRandom(r *rand.Rand, v reflect.Value, mayBeZero bool) {
	switch t := v.Type(); {
	case t == reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Unix(0, r.Int64N(4e18)-1e18).UTC()))
	case t.Kind() == reflect.Struct:
		for i := range v.NumField() {
			setRandom(r, v.Field(i), true)
		}
	case mayBeZero && r.IntN(4) == 0:
	case v.CanInt():
		v.SetInt(int64(r.Uint64()) >> r.IntN(64))
	case v.CanUint():
		v.SetUint(r.Uint64() >> r.IntN(64))
	case v.CanFloat():
		v.SetFloat(r.NormFloat64())
	case t.Kind() == reflect.Bool:
		v.SetBool(true)
	case t.Kind() == reflect.String:
		v.SetString([]string{"ash", "elm tree", "é😀", `say "a", b`, "two\nlines", `<a\b>`}[r.IntN(6)])
	case t.Kind() == reflect.Pointer:
		v.Set(reflect.New(t.Elem()))
		setRandom(r, v.Elem(), true)
	case t.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(t, r.IntN(4), 4))
		for i := range v.Len() {
			setRandom(r, v.Index(i), true)
		}
	default:
		v.Set(reflect.MakeMap(t))
		for range r.IntN(3) {
			key, value := reflect.New(t.Key()).Elem(), reflect.New(t.Elem()).Elem()
			setRandom(r, key, false)
			setRandom(r, value, false)
			v.SetMapIndex(key, value)
		}
	}
}

// isEmptyInJSON reports whether the JSON encoding of v consists only of nulls and objects, with no other values at
// any depth.
func isEmptyInJSON(v reflect.Value) bool {
	text, _ := json.Marshal(v.Interface())
	var isEmpty func(any) bool
	isEmpty = func(value any) bool {
		object, ok := value.(map[string]any)
		for _, item := range object {
			ok = ok && isEmpty(item)
		}
		return ok || value == nil
	}
	var value any
	return json.Unmarshal(text, &value) == nil && isEmpty(value)
}

// equalValues reports whether got and want are deeply equal, treating nil and empty slices and maps as equal. If
// ignoreEmpty is set, got may omit objects that contain only nulls, which is a documented limitation for JSON.
func equalValues(got, want reflect.Value, ignoreEmpty bool) bool {
	if !got.IsValid() || !want.IsValid() {
		return !got.IsValid() && (!want.IsValid() || ignoreEmpty && isEmptyInJSON(want))
	}
	equal := true
	switch kind := want.Kind(); {
	case kind == reflect.Pointer:
		return equalValues(got.Elem(), want.Elem(), ignoreEmpty)
	case kind == reflect.Slice:
		equal = got.Len() == want.Len()
		for i := range want.Len() {
			equal = equal && equalValues(got.Index(i), want.Index(i), ignoreEmpty)
		}
	case kind == reflect.Map:
		for _, key := range append(got.MapKeys(), want.MapKeys()...) {
			equal = equal && equalValues(got.MapIndex(key), want.MapIndex(key), ignoreEmpty)
		}
	case kind == reflect.Struct && want.Type() != reflect.TypeFor[time.Time]():
		for i := range want.NumField() {
			equal = equal && equalValues(got.Field(i), want.Field(i), ignoreEmpty)
		}
	default:
		return got.Equal(want)
	}
	return equal
}

func scanFile(t *testing.T, ext string, content []byte, rows reflect.Type) (reflect.Value, error) {
	name := filepath.Join(t.TempDir(), "rows."+ext)
	if err := os.WriteFile(name, content, 0o600); err != nil {
		t.Fatal(err)
	}
	opts := shards.Options{Nulls: true, Cache: t.TempDir(), Warn: func(string) {}}
	if ext == "csv" {
		opts.CSV = map[string]string{"skip_blank_lines": "false"}
	}
	table, err := shards.Open(name, opts)
	if err != nil {
		return reflect.Value{}, err
	}
	defer table.Close()
	var step batch.Step
	for sample := range table.Len() {
		step.Samples = append(step.Samples, sample)
	}
	b, err := table.Read(t.Context(), step)
	if err != nil {
		return reflect.Value{}, err
	}
	defer b.Release()
	defer clear(b.Slab)
	return scanRows(b, rows)
}

func TestRandomStructTypesRoundTrip(t *testing.T) { testRandomTypes(t, plainLeaves) }

func TestRandomStructTypesWithMarshalersRoundTrip(t *testing.T) {
	testRandomTypes(t, leavesWithMethods)
}

// testRandomTypes builds random struct types from the types in leaves, writes random rows in each file format, and
// checks that Scan reads at least 95% of the types back unchanged. It skips types that the format's library cannot
// round-trip itself.
func testRandomTypes(t *testing.T, leaves []any) {
	for ending, write := range writers {
		t.Run(ending, func(t *testing.T) {
			types, equal, all := 0, 0, long.PickNightly(t, 300, 15)
			if long.ShortOnWindows() {
				all = 20
			}
			for seed := uint64(0); types < all; seed++ {
				r := rand.New(rand.NewPCG(seed, 0))
				list, n := reflect.SliceOf(randomStruct(r, leaves, 2, 3)), 3+r.IntN(12)
				want, back := reflect.MakeSlice(list, n, n), reflect.New(list).Elem()
				back.Set(reflect.MakeSlice(list, n, n))
				for i := range n {
					setRandom(r, want.Index(i), true)
				}
				var file bytes.Buffer
				if write(&file, want, back) != nil || !equalValues(back, want, false) {
					continue
				}
				types++
				switch got, err := scanFile(t, ending, file.Bytes(), list); {
				case err != nil && strings.Contains(err.Error(), "field struct.Field"):
					t.Logf("seed %d: %.400v", seed, err)
				case err != nil:
					t.Errorf("seed %d: %.400v", seed, err)
				case equalValues(got, want, false):
					equal++
				case !equalValues(got, want, ending == "jsonl"):
					t.Errorf("seed %d: %v\ngot  %.300s\nwant %.300s", seed, list, fmt.Sprint(got), fmt.Sprint(want))
				}
			}
			if t.Logf("%d of %d types are equal", equal, types); 100*equal < 95*types {
				t.Error("fewer than 95 percent of the types were read back unchanged")
			}
		})
	}
}
