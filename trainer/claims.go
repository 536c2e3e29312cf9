package trainer

import (
	"errors"
	"fmt"
	"reflect"
	"sync"
)

// Ranks that are goroutines share whatever was made before they started. If that is a
// model or an optimizer, they overwrite each other's numbers.
//
// So a rank claims its parameters and its optimizer for as long as it is in New. New
// has a collective, so that all ranks are in it at once. After that collective, a
// rank knows whether another one has claimed the same.
var claims = struct {
	sync.Mutex
	of map[any]*claim // by pointer
}{of: map[any]*claim{}}

// claim counts the ranks that have claimed one thing.
type claim struct {
	holders int
	shared  bool // there have been two at once
}

var errSharedOptimizer = errors.New("trainer: several ranks use one optimizer: make it inside the function that each rank runs")

// claim reads the model's parameters, and claims them and the optimizer until
// release is called. It returns the settings that ranks compare.
func (d *DDP[B]) claim() (lines []string, release func()) {
	claims.Lock() // also for Params, which may make them at its first call
	defer claims.Unlock()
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
		if claims.of[thing] == nil {
			claims.of[thing] = new(claim)
		}
		c := claims.of[thing]
		c.holders++
		c.shared = c.shared || c.holders > 1
	}
	return lines, func() {
		claims.Lock()
		defer claims.Unlock()
		for thing := range mine {
			c := claims.of[thing]
			c.holders--
			if c.holders == 0 {
				delete(claims.of, thing)
			}
		}
	}
}

// checkClaims fails if another rank has claimed a parameter or a built-in optimizer.
// An optimizer of the user's may be shared for as long as it has no state.
func (d *DDP[B]) checkClaims() error {
	claims.Lock()
	defer claims.Unlock()
	for _, p := range d.params {
		if claims.of[p].shared {
			return fmt.Errorf("trainer: several ranks use one model, or the layer of %s: make the model and its layers inside the function that each rank runs", p.Name)
		}
	}
	d.sharesOptimizer = isPointer(d.opt) && claims.of[d.opt].shared
	if d.sharesOptimizer && d.builtin != nil {
		return errSharedOptimizer
	}
	return nil
}

func isPointer(x any) bool { return reflect.ValueOf(x).Kind() == reflect.Pointer }

// checkParams fails if the program has changed a parameter in a way that only New takes up.
func (d *DDP[B]) checkParams() error {
	for i, p := range d.params {
		at := d.ranges[i]
		was := d.roles[i]
		unfrozen := p.Role == Trained && was != Trained
		frozen := p.Role != Trained && was == Trained && !d.cfg.FindUnused
		if unfrozen || frozen {
			return fmt.Errorf("trainer: the Role of %s has changed since trainer.New: to freeze or unfreeze, call New or Run.Train again, with KeepWeights in trainer.Config", p.Name)
		}
		moved := was != Frozen && !p.Value.is(d.value.Slice(at.From, at.To))
		if moved || was == Trained && !p.Grad.is(d.grad.Slice(at.From, at.To)) {
			return fmt.Errorf("trainer: %s no longer has the memory that this DDP trains: after a second trainer.New use only the new DDP, and change values with Value.Write or trainer.Load", p.Name)
		}
	}
	return nil
}
