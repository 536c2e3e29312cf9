package nn

import (
	"reflect"
	"slices"

	"github.com/shardfeed/shardfeed/trainer"
)

// survey is what a model knows about its net. The program may change the net
// between passes, so each pass lists the layers again. The slower work is
// repeated only if that list or the parameters have changed.
type survey struct {
	layers    []Layer // those that are pointers; others may not be comparable
	scratch   []Layer
	exclusive []any // the layers that only one pass at a time can use

	checked bool             // whether err is the result for layers and params
	params  []*trainer.Param // at that check
	err     error            // of checkLayers
}

// update lists the layers of net.
func (s *survey) update(net []Layer) error {
	s.scratch = s.scratch[:0]
	err := walk(net, func(l Layer) error {
		if reflect.TypeOf(l).Kind() == reflect.Pointer {
			s.scratch = append(s.scratch, l)
		}
		return nil
	})
	if err != nil || slices.Equal(s.scratch, s.layers) {
		return err
	}
	s.layers = slices.Clone(s.scratch)
	s.checked = false
	s.exclusive = nil
	for _, l := range s.layers {
		if holdsMatrix(reflect.TypeOf(l).Elem()) || len(l.Params()) > 0 {
			s.exclusive = append(s.exclusive, l)
		}
	}
	return nil
}

// check returns the result of checkLayers for the net of the last update.
func (s *survey) check(net []Layer, params []*trainer.Param) error {
	if !s.checked || !slices.Equal(params, s.params) {
		s.err = checkLayers(net)
		s.params = params
		s.checked = true
	}
	return s.err
}

// holdsMatrix reports whether a type has a Matrix among its fields. Such a layer
// keeps its input or output there. Other layers may have only constants, such as
// the means of the channels, and then ranks can share them.
func holdsMatrix(t reflect.Type) bool {
	matrix := reflect.TypeFor[Matrix]()
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array:
		return t.Elem() == matrix
	case reflect.Struct:
		for field := range t.Fields() {
			if holdsMatrix(field.Type) {
				return true
			}
		}
	}
	return t == matrix
}
