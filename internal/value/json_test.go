package value

import (
	"bytes"
	"math"
	"strings"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestParse(t *testing.T) {
	const text = ` {"z": [1, 1.0, -Infinity, true, null], "a\"": "\ud83d\ude00\\"}`
	var got, want Buffer
	object := want.Begin(Struct)
	want.Text("z")
	list := want.Begin(List)
	want.Int(1)
	want.Float(1)
	want.Float(math.Inf(-1))
	want.Bool(true)
	want.Add(Null, nil)
	want.End(list)
	want.Text(`a"`)
	want.Text(`😀\`)
	want.End(object)
	if err := got.Parse([]byte(text)); err != nil || !bytes.Equal(got, want) {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}

	bad := []string{"[1,]", "[1 2]", "{1:2}", `{"a"}`, `"\x"`, "1 2", "nul", strings.Repeat("[", 2*MaxDepth) + strings.Repeat("]", 2*MaxDepth)}
	for n := range len(text) {
		bad = append(bad, text[:n])
	}
	for _, text := range bad {
		if new(Buffer).Parse([]byte(text)) == nil {
			t.Errorf("%.70q was accepted", text)
		}
	}
}

func TestParseCapacityOfLargeTextIsClose(t *testing.T) {
	for _, item := range []string{`1`, `-2.5e3`, `{"x": 1}`, `[[], 7]`, `"a, \"quoted\": [text]"`} {
		text := []byte("[" + strings.Repeat(item+",", 1<<20/len(item)) + item + "]")
		var parsed Buffer
		if err := parsed.Parse(text); err != nil {
			t.Fatal(err)
		}
		if got := ParseCapacity(text); got < len(parsed) || got > len(parsed)*5/4 {
			t.Errorf("ParseCapacity = %d for a list of %s, which takes %d bytes", got, item, len(parsed))
		}
	}
}
