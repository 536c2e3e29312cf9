package trainer

import (
	"errors"
	"fmt"
	"reflect"
	"sync"
)

// Ranks that are goroutines share every value made before they started. If they share a
// model or an optimizer, they overwrite each other's numbers.
//
// So a rank registers its parameters and its optimizer for as long as it is in New. New
// has a collective, so that all ranks are in it at once. After that collective, a
// rank knows whether another one has registered the same.
var registry = struct {
	sync.Mutex
	of map[any]*users // by pointer
}{of: map[any]*users{}}

// users counts the ranks that have registered one thing.
type users struct {
	ranks  int
	shared bool // there have been two at once
}

var errSharedOptimizer = errors.New("trainer: multiple ranks share the same optimizer; " +
	"create the optimizer inside the function that each rank runs")

// register reads the model's parameters, and registers them and the optimizer until
// release is called. It returns the settings that ranks compare.
func (d *DDP[B]) register() (lines []string, release func()) {
	registry.Lock() // also for Params, which may make them at its first call
	defer registry.Unlock()
	d.params = d.model.Params()
	mine := map[any]bool{}
	for _, p := range d.params {
		mine[p] = true
	}
	if isPointer(d.opt) {
		mine[d.opt] = true
	}
	lines = settings(d.group.Size(), d.params, d.cfg)
	for thing := range mine {
		if registry.of[thing] == nil {
			registry.of[thing] = new(users)
		}
		u := registry.of[thing]
		u.ranks++
		u.shared = u.shared || u.ranks > 1
	}
	return lines, func() {
		registry.Lock()
		defer registry.Unlock()
		for thing := range mine {
			u := registry.of[thing]
			u.ranks--
			if u.ranks == 0 {
				delete(registry.of, thing)
			}
		}
	}
}

// checkSharing fails if another rank has registered a parameter or a built-in optimizer.
// An optimizer of the user's may be shared for as long as it has no state.
func (d *DDP[B]) checkSharing() error {
	registry.Lock()
	defer registry.Unlock()
	for _, p := range d.params {
		if registry.of[p].shared {
			return fmt.Errorf("trainer: multiple ranks share the same model or layer (parameter %s); "+
				"create the model and its layers inside the function that each rank runs", p.Name)
		}
	}
	d.sharesOptimizer = isPointer(d.opt) && registry.of[d.opt].shared
	if d.sharesOptimizer && d.builtin != nil {
		return errSharedOptimizer
	}
	return nil
}

func isPointer(x any) bool { return reflect.ValueOf(x).Kind() == reflect.Pointer }
