package batch_test

import (
	"encoding/json"
	"fmt"
	"math/rand"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"testing/quick"
	"time"

	"github.com/shardfeed/shardfeed/batch"
)

// one is a row type with a single column, X.
type one[T any] struct{ X T }

// checkRoundTrip checks that values are unchanged by FromStructs followed by Scan.
func checkRoundTrip[T any](t *testing.T, values ...T) {
	t.Helper()
	var want []one[T]
	for _, v := range values {
		want = append(want, one[T]{v})
	}
	b, err := batch.FromStructs(batch.Step{}, want)
	if err != nil {
		t.Fatalf("FromStructs(%T): %v", want, err)
	}
	defer b.Release()
	if got, err := batch.Scan[one[T]](b); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%T: got %.300s, %v\nwant %.300s", want, fmt.Sprint(got), err, fmt.Sprint(want))
	}
}

// checkRandomRoundTrip calls checkRoundTrip with random values of type T, and then with pointers to them and nil.
func checkRandomRoundTrip[T any](t *testing.T) {
	t.Helper()
	r := rand.New(rand.NewSource(1))
	values, pointers := make([]T, 20), []*T{nil}
	for i := range values {
		v, _ := quick.Value(reflect.TypeFor[T](), r)
		values[i] = v.Interface().(T)
		pointers = append(pointers, &values[i])
	}
	checkRoundTrip(t, values...)
	checkRoundTrip(t, pointers...)
}

func TestRandomStructsRoundTrip(t *testing.T) {
	type class uint16
	type Signed struct {
		A int8
		B int16
		C *int32
		D int
	}
	type numbers struct {
		*Signed
		E     uint8
		F     class
		G     uint32
		H     uint
		Inner struct {
			I float32
			J *float64
		}
	}
	checkRandomRoundTrip[numbers](t)
	checkRandomRoundTrip[bool](t)
	checkRandomRoundTrip[[]bool](t)
	checkRandomRoundTrip[[2][3]*bool](t)
	checkRandomRoundTrip[string](t)
	checkRoundTrip(t, time.Unix(1e9, 7).UTC())
	checkRandomRoundTrip[[]byte](t)
	checkRandomRoundTrip[[]*uint8](t)
	checkRandomRoundTrip[[4]byte](t)
	checkRandomRoundTrip[[]class](t)
	checkRandomRoundTrip[[]*int](t)
	checkRandomRoundTrip[[1]int](t)
	checkRandomRoundTrip[[2][3]float64](t)
	checkRandomRoundTrip[[][2]*float32](t)
	checkRandomRoundTrip[[]string](t)
	checkRandomRoundTrip[[][]byte](t)
	checkRandomRoundTrip[[][]int64](t)
	checkRandomRoundTrip[[]numbers](t)
	checkRandomRoundTrip[map[string]uint64](t)
	checkRandomRoundTrip[time.Duration](t)
}

// These types have an unmarshal method, but no matching marshal method.
type (
	price    int32                 // decodes a dollar amount into cents
	spam     bool                  // decodes the label "spam" as true
	stars    int64                 // decodes a rating unchanged, but rejects one above 5
	prefixed string                // prepends "x" to the decoded text
	opaque   struct{ text string } // keeps the JSON text in an unexported field
)

func (p *price) UnmarshalJSON(text []byte) error {
	dollars, err := strconv.ParseFloat(string(text), 64)
	*p = price(dollars * 100)
	return err
}

func (o *opaque) UnmarshalJSON(text []byte) error   { o.text = string(text); return nil }
func (s *spam) UnmarshalJSON(text []byte) error     { *s = string(text) == `"spam"`; return nil }
func (p *prefixed) UnmarshalText(text []byte) error { *p = "x" + prefixed(text); return nil }

func (s *stars) UnmarshalJSON(text []byte) error {
	n, err := strconv.Atoi(string(text))
	if err != nil || n > 5 {
		return fmt.Errorf("invalid rating %s", text)
	}
	*s = stars(n)
	return nil
}

// checkFromStructsFails checks that FromStructs rejects value with an error that contains advice.
func checkFromStructsFails[T any](t *testing.T, value T, advice string) {
	t.Helper()
	if _, err := batch.FromStructs(batch.Step{}, []one[T]{{value}}); err == nil || !strings.Contains(err.Error(), advice) {
		t.Errorf("%T: got the error %v, want one with %q", value, err, advice)
	}
}

func TestFromStructsRejectsValuesThatDoNotRoundTrip(t *testing.T) {
	const advice = "add MarshalJSON"
	checkFromStructsFails(t, price(1250), advice)
	checkFromStructsFails(t, new(spam(true)), advice)
	checkFromStructsFails(t, stars(99), advice)
	checkFromStructsFails(t, []one[price]{{1}}, advice)
	checkFromStructsFails(t, map[string]price{"a": 1}, advice)
	checkFromStructsFails(t, optional[price]{1, true}, advice)
	checkFromStructsFails(t, opaque{"hidden"}, advice)
	checkFromStructsFails(t, prefixed("a"), "add MarshalText")
	checkFromStructsFails(t, map[prefixed]int{"a": 1}, "add MarshalText")
	checkRoundTrip(t, stars(4))
	checkRoundTrip(t, []*stars{new(stars(4)), nil}, nil)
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

func TestNullableTypesRoundTrip(t *testing.T) {
	age, empty := optional[int]{41, true}, nullName{optional[string]{"", true}}
	checkRoundTrip(t, age, optional[int]{})
	checkRoundTrip(t, []one[optional[int]]{{age}, {}})
	checkRoundTrip(t, map[string]nullID{"a": {age}, "b": {}})
	checkRoundTrip(t, nullID{age}, nullID{})
	checkRoundTrip(t, empty, nullName{})
	checkRoundTrip(t, nullWord{})
	checkFromStructsFails(t, nullWord{empty}, "use a pointer")
}
