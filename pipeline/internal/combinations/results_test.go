package combinations

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline/results"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file runs the launches of a case as a job of results.Write, and compares the stored lines with the reference.

// rankHub connects ranks that are goroutines.
type rankHub struct {
	mu     sync.Mutex
	cond   sync.Cond
	size   int
	rounds [][][]byte
	filled []int
	err    error
}

type member struct {
	*rankHub
	rank, round int
}

func (m *member) Rank() int { return m.rank }

func (m *member) Size() int { return m.size }

func (m *member) Fail(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.err = cmp.Or(m.err, err)
	m.cond.Broadcast()
}

func (m *member) AllGather(_ context.Context, mine []byte) ([][]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	n := m.round
	if m.round++; n == len(m.rounds) {
		m.rounds, m.filled = append(m.rounds, make([][]byte, m.size)), append(m.filled, 0)
	}
	m.rounds[n][m.rank] = slices.Clone(mine)
	m.filled[n]++
	for m.cond.Broadcast(); m.filled[n] < m.size; m.cond.Wait() {
		if m.err != nil {
			return nil, m.err
		}
	}
	return slices.Clone(m.rounds[n]), nil
}

func (r *trial) results() {
	dir, err := os.MkdirTemp(root, "out")
	must(err)
	defer os.RemoveAll(dir)
	var start sampler.Cursor
	var last Launch
	for i, l := range r.Launches {
		l = r.fit(l, r.Global)
		final := i == len(r.Launches)-1
		start, err = r.write(dir, l, final)
		if err != nil && strings.Contains(err.Error(), "in the middle of an optimizer step") {
			l.World, l.Accum = last.World, last.Accum
			start, err = r.write(dir, l, final)
		}
		endIfRefused("Write", err)
		last = l
	}
	var want []string
	var intact []row
	for _, s := range r.reference(start, r.Global) {
		if s.epoch == 0 {
			want, intact = append(want, r.expected(s.rows)...), append(intact, s.intact...)
			if !r.DropBad && slices.ContainsFunc(s.intact, r.bad) {
				fail("Write accepts a replaced row", "%v", s.rows)
			}
		}
	}
	if missing, extra := difference(want, readResults(dir)); len(missing)+len(extra) > 0 {
		fail("results with the transform "+r.Transform, "missing %v, extra %v", missing, extra)
	}
	keys := rowKeys(intact)
	if _, repeated := difference(slices.Compact(slices.Sorted(slices.Values(keys))), keys); len(repeated) > 0 && !r.repeatsLeaf {
		fail("Write accepts data that repeats rows", "%v", repeated)
	}
	counts["finished jobs of results.Write"]++
}

// write runs one launch of the job, and interrupts it unless it is final. It returns a cursor for the start of the job.
func (r *trial) write(dir string, l Launch, final bool) (sampler.Cursor, error) {
	group := &rankHub{size: l.World}
	group.cond.L = &group.mu
	var ranks []*rank
	defer closeRanks(&ranks)
	for i := range l.World {
		ranks = append(ranks, r.openRank(l, r.Global, i, false))
	}
	errs, problems := make([]error, l.World), make([]*failure, l.World)
	var wg sync.WaitGroup
	for i, k := range ranks {
		wg.Go(func() {
			ctx, cancel := context.WithCancelCause(context.Background())
			defer cancel(nil)
			calls, isInterrupter := 0, !final && i == l.Depth%l.World
			cfg := results.Config{Group: &member{rankHub: group, rank: i}, Interval: []time.Duration{time.Hour, 1}[l.Depth%2]}
			errs[i] = results.Write(ctx, dir, k.Pipeline, cfg, func(_ context.Context, b *batch.Batch) ([]string, error) {
				if calls++; isInterrupter && calls > l.Batches/2 {
					if cancel(errStop); l.Stop != "cancel" {
						return nil, errStop
					}
				}
				s := r.observe(b, false)
				problems[i] = cmp.Or(problems[i], s.problem)
				return r.describeBatch(s), nil
			})
		})
	}
	wg.Wait()
	if problem := cmp.Or(problems...); problem != nil {
		panic(*problem)
	}
	if err := errors.Join(errs...); err != nil && !errors.Is(err, errStop) {
		return sampler.Cursor{}, err
	}
	return ranks[0].Cursor(batch.Step{Index: -1}), nil // Write has restored the job's order
}

func readResults(dir string) (results []string) {
	files, _ := filepath.Glob(filepath.Join(dir, "rank-*.jsonl"))
	for _, file := range files {
		text, err := os.ReadFile(file)
		must(err)
		for line := range bytes.Lines(text) {
			results = append(results, "")
			must(json.Unmarshal(line, &results[len(results)-1]))
		}
	}
	return results
}
