package pipeline

import (
	"errors"
	"fmt"
	"iter"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/footprint"
)

// follow makes the cache follow the plan. A cache that is too small for the first steps of one
// source is an error if all rows are shuffled. A selection or a sequential pass, such as a test set,
// goes on without looking ahead. A cache that is too small for all sources and ranks gets a warning.
func (p *Pipeline) follow() error {
	p.warnOfOrder()
	room := newCacheAdvisor(p)
	err := p.reader.Follow(p.plan().lookAhead())
	if refusal, ok := errors.AsType[*footprint.Refusal](err); ok {
		needed := room.measure(footprint.NewMeter(room.tables), p.localRanks())
		err = fmt.Errorf("%s: %s", refusal.Problem, room.advice(needed))
	}
	if err == nil {
		room.check()
		return nil
	}
	if p.cfg.Select == nil && p.cfg.Order != "sequential" {
		return err
	}
	p.cfg.Warn(fmt.Sprintf("reading will be slow: %v", err))
	return nil
}

// lookAhead returns a function like Epoch for callers that take a few steps at a time. It keeps the
// last epochs, since some orders take long to start one.
func (p *plan) lookAhead() func(epoch, skip int) iter.Seq[batch.Step] {
	var mu sync.Mutex
	var recent [3]struct { // a table looks up to two epochs ahead
		epoch, steps int
		at           func(index int) batch.Step
	}
	return func(epoch, skip int) iter.Seq[batch.Step] {
		mu.Lock()
		defer mu.Unlock()
		kept := &recent[uint(epoch)%uint(len(recent))]
		if kept.at == nil || kept.epoch != epoch {
			kept.epoch = epoch
			kept.steps, kept.at = p.Indexed(epoch)
		}
		steps, at := kept.steps, kept.at
		if at == nil {
			return p.Epoch(epoch, skip)
		}
		return func(yield func(batch.Step) bool) {
			for index := skip; index < steps; index++ {
				if !yield(at(index)) {
					return
				}
			}
		}
	}
}
