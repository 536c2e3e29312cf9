package mirror

import (
	"reflect"
	"strings"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

type public struct {
	Name     string
	Size     int
	Children map[string]public
	List     []public
}

type private struct {
	Internal bool
	List     []private
	Children map[string]private
	Size     int
	Name     string
	hidden   int
}

func TestToCopiesFieldsInBothDirections(t *testing.T) {
	outer := public{Name: "a", Size: 1, Children: map[string]public{"b": {Size: 2}}, List: []public{{Name: "c", List: []public{}}}}
	inner := private{Name: "a", Size: 1, Children: map[string]private{"b": {Size: 2}}, List: []private{{Name: "c", List: []private{}}}}
	if got := To[private](outer); !reflect.DeepEqual(got, inner) {
		t.Errorf("got %+v, want %+v", got, inner)
	}
	inner.Internal, inner.hidden = true, 3
	if got := To[public](inner); !reflect.DeepEqual(got, outer) {
		t.Errorf("got %+v, want %+v", got, outer)
	}
}

func TestToPanicsIfNeitherStructHasAllFields(t *testing.T) {
	defer func() {
		if message, _ := recover().(string); !strings.Contains(message, "has the field Added") {
			t.Errorf("got the panic %q, want one that names the field Added", message)
		}
	}()
	To[private](struct{ Name, Added string }{})
}
