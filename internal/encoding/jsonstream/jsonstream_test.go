package jsonstream

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"reflect"
	"runtime"
	"strings"
	"testing"
	"testing/iotest"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// readObject parses text as a JSON object, skipping any member named "skip".
func readObject(text string) (map[string]any, error) {
	in := New(strings.NewReader(text))
	all := map[string]any{}
	err := in.Object(func(name string) error {
		if name == "skip" {
			return in.Skip()
		}
		var v any
		err := in.Value(&v)
		all[name] = v
		return err
	})
	return all, errors.Join(err, in.End())
}

func TestReadObject(t *testing.T) {
	// These are far above the limit, because the limit also counts bytes that the decoder has read ahead.
	spaces, long := strings.Repeat(" ", 4*maxValueBytes), strings.Repeat("x", 4*maxValueBytes)
	for _, c := range []struct{ text, want string }{
		{`{}`, ``},
		{` {"a": [1, {"b": null}], "c": "d"} ` + "\n", ``},
		{`{"skip": [` + strings.Repeat(`"`+long+`", `, 9) + `1], "a": 2}`, ``},
		{``, `truncated`},
		{`{"a": [1, 2`, `truncated`},
		{`{"a": 1`, `truncated`},
		{`{"a": 1]`, `malformed JSON: invalid character ']'`},
		{`{"a": 1}}`, `malformed JSON: invalid character '}'`},
		{`{"a": 1}{}`, `malformed JSON: unexpected { after the top-level value`},
		{`{"a": 1, "\u0061": 2}`, `duplicate object key "a"`},
		{`[]`, `expected a JSON object, but got [`},
		{`null`, `expected a JSON object, but got null`},
		{`{"a": ` + strings.Repeat("[", 20_000), `exceeded max depth`},
		{`{"a": "` + long + `"}`, `a value exceeds the limit of 65536 bytes`},
		{`{"` + long + `": 1}`, `a value exceeds the limit of 65536 bytes`},
		{`{` + spaces + `"a": 1}`, `a value exceeds the limit of 65536 bytes`},
		{`{"a": 1` + spaces + `}`, `a value exceeds the limit of 65536 bytes`},
	} {
		if _, err := readObject(c.text); c.want == "" && err != nil || c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%.50s: %v, want %q", c.text, err, c.want)
		}
	}
}

func TestReadArray(t *testing.T) {
	in := New(strings.NewReader(`[{"x": 1}, {"x": 2}]`))
	sum := 0
	err := in.Array(func() error {
		var v struct{ X int }
		err := in.Value(&v)
		sum += v.X
		return err
	})
	if err != nil || in.End() != nil || sum != 3 {
		t.Errorf("got sum %d and error %v, want 3 and a fully read array", sum, err)
	}
	in = New(strings.NewReader(`[{"y": 1}]`))
	if err := in.Array(func() error { return in.Value(new(struct{ X int })) }); err == nil || !strings.Contains(err.Error(), `unknown field "y"`) {
		t.Errorf("got %v, want an error about the unknown field y", err)
	}
}

// Skipping through a 10 MiB array of small objects allocates at most 64 MiB in total.
func TestLongArrayHasBoundedAllocations(t *testing.T) {
	text := "[" + strings.Repeat("{},", 10<<20/3) + "{}]"
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	in := New(strings.NewReader(text))
	n := 0
	if err := in.Array(func() error { n++; return in.Skip() }); err != nil || n != 10<<20/3+1 {
		t.Errorf("%d elements, %v", n, err)
	}
	runtime.ReadMemStats(&after)
	if grown := after.TotalAlloc - before.TotalAlloc; grown > 64<<20 {
		t.Errorf("allocated %d bytes for %d bytes of input, want at most 64 MiB", grown, len(text))
	}
}

// FuzzRead checks that Reader accepts the same objects as encoding/json, and decodes the same values.
func FuzzRead(f *testing.F) {
	for _, text := range []string{`{}`, `{"a": [1, {"b": null}], "c": "d"}`, `{"a": 1, "a": 2}`, `{"a": 1}}`, `[]`, `{"a": 1,}`, `{}"`} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, err := readObject(text)
		var want map[string]any
		unread := json.Unmarshal([]byte(text), &want)
		if _, skipped := want["skip"]; skipped || err != nil && strings.Contains(err.Error(), "duplicate object key") || len(text) > maxValueBytes {
			return
		}
		if want == nil && unread == nil { // the input is the JSON value null
			unread = errors.New("no object")
		}
		if (err == nil) != (unread == nil) || err == nil && !reflect.DeepEqual(got, want) {
			t.Errorf("%q is %v, %v, and in encoding/json %v, %v", text, got, err, want, unread)
		}
	})
}

func TestEveryPrefixIsCalledTruncated(t *testing.T) {
	const text = `{"a": [1, {"b": null}], "skip": [true, "x"] , "c": "d", "e": -1.5e3 }`
	for n := range len(text) {
		in := New(strings.NewReader(text[:n]))
		if err := in.Object(func(string) error { return in.Skip() }); err != errTruncated {
			t.Errorf("%s: got %v, want %v", text[:n], err, errTruncated)
		}
	}
}

// Callers recognize storage failures by the errors that wrap a file's error.
func TestFileErrorIsReturnedUnchanged(t *testing.T) {
	want := fmt.Errorf("outer: %w", &fs.PathError{Op: "read", Path: "a.json", Err: fs.ErrPermission})
	in := New(io.MultiReader(strings.NewReader(`{"a": [1,`), iotest.ErrReader(want)))
	if got := in.Object(func(string) error { return in.Skip() }); got != want {
		t.Errorf("got %v, want %v", got, want)
	}
}
