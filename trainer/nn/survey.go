package nn

import (
	"reflect"
	"slices"

	"github.com/shardfeed/shardfeed/trainer"
)

// netCache caches the results of analyzing and validating a network. The program may modify the network between
// passes, so every pass lists the layers again, but the slower checks are repeated only if the layers or parameters
// have changed.
type netCache struct {
	layers    []Layer // pointer-typed layers only, because other types may not be comparable
	scratch   []Layer
	exclusive []any // stateful layers, which only one pass may use at a time

	isChecked bool             // whether err is up to date for layers and params
	params    []*trainer.Param // the parameters at the time err was computed
	err       error            // cached result of checkLayers
}

// update refreshes the cached list of net's layers, and invalidates the cached validation result if they have
// changed.
func (s *netCache) update(net []Layer) error {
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
	s.isChecked = false
	s.exclusive = nil
	for _, l := range s.layers {
		if containsMatrix(reflect.TypeOf(l).Elem()) || len(l.Params()) > 0 {
			s.exclusive = append(s.exclusive, l)
		}
	}
	return nil
}

// check returns the result of checkLayers(net), from the cache if possible. Call update with the same net first.
func (s *netCache) check(net []Layer, params []*trainer.Param) error {
	if !s.isChecked || !slices.Equal(params, s.params) {
		s.err = checkLayers(net)
		s.params = params
		s.isChecked = true
	}
	return s.err
}

// containsMatrix reports whether type t is or contains a Matrix, which indicates that a layer of that type stores
// activations. A layer without one may hold only constants, such as channel means, and so can be shared between
// ranks.
func containsMatrix(t reflect.Type) bool {
	matrix := reflect.TypeFor[Matrix]()
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array:
		return t.Elem() == matrix
	case reflect.Struct:
		for field := range t.Fields() {
			if containsMatrix(field.Type) {
				return true
			}
		}
	}
	return t == matrix
}
