package trainer

import (
	"errors"
	"fmt"
	"reflect"
	"sync"
)

// registry detects models and optimizers that are shared between ranks. When ranks run as goroutines, they can share
// these by accident, and would then overwrite each other's values.
//
// Each rank registers its parameters and its optimizer for the duration of New. New performs a collective operation,
// which guarantees that all ranks are registered at the same time. After that operation, a rank can see whether
// another rank registered the same pointer.
var registry = struct {
	sync.Mutex
	of map[any]*registryEntry // keyed by *Param or optimizer pointer
}{of: map[any]*registryEntry{}}

// registryEntry counts the ranks that have registered a particular parameter or optimizer.
type registryEntry struct {
	numRanks int
	isShared bool // whether the count has ever exceeded one
}

var errSharedOptimizer = errors.New("trainer: multiple ranks share the same optimizer; " +
	"create the optimizer inside the function that each rank runs")

// register adds the model's parameters and the optimizer to the registry that detects sharing between ranks. It
// returns a description of the settings that must match across ranks, and a function that undoes the registration.
func (d *DDP[B]) register() (lines []string, release func()) {
	registry.Lock() // also guards Params, which may create the parameters on its first call
	defer registry.Unlock()
	d.params = d.model.Params()
	pointers := map[any]bool{}
	for _, p := range d.params {
		pointers[p] = true
	}
	if isPointer(d.opt) {
		pointers[d.opt] = true
	}
	lines = describeSettings(d.group.Size(), d.params, d.cfg)
	for ptr := range pointers {
		if registry.of[ptr] == nil {
			registry.of[ptr] = new(registryEntry)
		}
		u := registry.of[ptr]
		u.numRanks++
		u.isShared = u.isShared || u.numRanks > 1
	}
	return lines, func() {
		registry.Lock()
		defer registry.Unlock()
		for ptr := range pointers {
			u := registry.of[ptr]
			u.numRanks--
			if u.numRanks == 0 {
				delete(registry.of, ptr)
			}
		}
	}
}

// checkSharing returns an error if another rank uses the same parameter or the same built-in optimizer. A custom
// optimizer may be shared as long as it is stateless.
func (d *DDP[B]) checkSharing() error {
	registry.Lock()
	defer registry.Unlock()
	for _, p := range d.params {
		if registry.of[p].isShared {
			return fmt.Errorf("trainer: multiple ranks share the same model or layer (parameter %s); "+
				"create the model and its layers inside the function that each rank runs", p.Name)
		}
	}
	d.sharesOptimizer = isPointer(d.opt) && registry.of[d.opt].isShared
	if d.sharesOptimizer && d.builtin != nil {
		return errSharedOptimizer
	}
	return nil
}

func isPointer(x any) bool { return reflect.ValueOf(x).Kind() == reflect.Pointer }
