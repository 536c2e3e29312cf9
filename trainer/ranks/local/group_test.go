package local_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/internal/grouptest"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// This test runs the process group conformance suite with goroutines as ranks. It uses synctest, which also detects
// leaked goroutines.
func TestGroupConformanceWithGoroutines(t *testing.T) {
	grouptest.TestGroup(t, long.Pick(t, []int{1, 2, 3, 4}, []int{1, 3}), func(t *testing.T, size int, c grouptest.Case) []error {
		errs := make([]error, size)
		synctest.Test(t, func(t *testing.T) {
			local.Spawn(t.Context(), size, func(ctx context.Context, g *local.Group) error {
				errs[g.Rank()] = c.Rank(ctx, g)
				return errs[g.Rank()]
			}).Wait()
		})
		return errs
	})
}

// If a rank started by Spawn fails, panics or leaves early, Wait returns the first error, which identifies that rank.
func TestSpawnReportsFirstRankError(t *testing.T) {
	boom := errors.New("boom")
	gather := func(ctx context.Context, g *local.Group) error {
		_, err := g.AllGather(ctx, nil)
		return err
	}
	for _, test := range []struct {
		name     string
		f        func(ctx context.Context, g *local.Group) error
		is       error
		contains []string // nil if Spawn returns no error
	}{
		{name: "success", f: gather},
		{
			name: "a rank fails",
			f: func(ctx context.Context, g *local.Group) error {
				if g.Rank() == 1 {
					return boom
				}
				err := gather(ctx, g)
				<-ctx.Done()
				if !errors.Is(err, boom) || !errors.Is(context.Cause(ctx), boom) {
					t.Errorf("rank %d got %v, and its context ended with %v", g.Rank(), err, context.Cause(ctx))
				}
				return fmt.Errorf("rank %d: %w", g.Rank(), err)
			},
			is:       boom,
			contains: []string{"local: rank 1 failed: boom"},
		},
		{
			name: "a rank fails with a call pending",
			f: func(ctx context.Context, g *local.Group) error {
				defer g.Close()
				v, err := g.Alloc(1)
				if g.Rank() == 1 && err == nil {
					_, err = g.AllReduce(ctx, v)
					return errors.Join(err, boom)
				}
				return gather(ctx, g)
			},
			is:       boom,
			contains: []string{"rank 1 failed: boom"},
		},
		{
			name: "a rank panics",
			f: func(ctx context.Context, g *local.Group) error {
				if g.Rank() == 2 {
					panic("the table is upside down")
				}
				return gather(ctx, g)
			},
			contains: []string{"rank 2 failed: panic: the table is upside down", "group_test.go:"},
		},
		{
			name: "a rank calls Goexit",
			f: func(ctx context.Context, g *local.Group) error {
				if g.Rank() == 2 {
					runtime.Goexit()
				}
				return gather(ctx, g)
			},
			contains: []string{"rank 2 failed", "Goexit"},
		},
		{
			name: "a rank leaves",
			f: func(ctx context.Context, g *local.Group) error {
				if g.Rank() == 1 {
					return nil
				}
				return gather(ctx, g)
			},
			contains: []string{"all-gather of 0 bytes (call 1): rank 1 has left"},
		},
		{
			name: "a rank returns with a call pending",
			f: func(ctx context.Context, g *local.Group) error {
				if g.Rank() != 1 {
					<-ctx.Done()
					return context.Cause(ctx)
				}
				v, err := g.Alloc(1)
				if err == nil {
					_, err = g.AllReduce(ctx, v)
				}
				return err
			},
			contains: []string{"rank 1 closed the process group while collective operations were still pending (1 unfinished)"},
		},
		{
			name: "a rank ignores an error",
			f: func(ctx context.Context, g *local.Group) error {
				g.AllGather(ctx, nil)
				if g.Rank() == 0 {
					g.AllGather(ctx, nil)
				}
				return nil
			},
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				err := local.Spawn(t.Context(), 3, test.f).Wait()
				if (err != nil) != (test.contains != nil) {
					t.Fatalf("Spawn returns %v", err)
				}
				if test.is != nil && !errors.Is(err, test.is) {
					t.Errorf("Spawn returns %v, want %v", err, test.is)
				}
				for _, text := range test.contains {
					if !strings.Contains(err.Error(), text) {
						t.Errorf("the error does not contain %q: %v", text, err)
					}
				}
			})
		})
	}
}

func TestInvalidRankOrWorldSizeIsRejected(t *testing.T) {
	for _, size := range []int{-1, 0, 1025, 1 << 40} {
		if err := local.Spawn(t.Context(), size, nil).Wait(); err == nil {
			t.Errorf("Spawn of %d ranks returns no error", size)
		}
	}
	for _, w := range []rendezvous.World{{}, {Size: -1}, {Rank: 2, Size: 2}, {Rank: -1, Size: 2}, {Size: 2, LocalSize: 1}, {Size: 1 << 30}} {
		if _, err := local.Join(t.Context(), w); err == nil {
			t.Errorf("Join(%+v) returns no error", w)
		}
	}
}

// With a world size of 1, Join returns a working group without a rendezvous address.
func TestJoinWithSingleRank(t *testing.T) {
	g, err := local.Join(t.Context(), rendezvous.World{Size: 1, LocalSize: 1})
	if err != nil {
		t.Fatal(err)
	}
	v, err := g.Alloc(3)
	if err != nil {
		t.Fatal(err)
	}
	copy(v.Host, []float32{1, 2, 3})
	wait, err := g.AllReduce(t.Context(), v)
	if err != nil {
		t.Fatal(err)
	}
	all, err := g.AllGather(t.Context(), []byte("x"))
	if err := errors.Join(err, wait(), g.Close(), g.Close()); err != nil || string(all[0]) != "x" || v.Host[2] != 3 {
		t.Errorf("error %v, AllGather returned %q, AllReduce %v", err, all, v.Host)
	}
}

// AllReduce and Broadcast reject a buffer that was not allocated by the calling rank's Alloc. The group remains
// usable afterwards.
func TestCollectivesRejectBuffersNotFromAlloc(t *testing.T) {
	vectors := make([]trainer.Floats, 2)
	err := local.Spawn(t.Context(), 2, func(ctx context.Context, g *local.Group) error {
		v, err := g.Alloc(100)
		if err != nil {
			return err
		}
		vectors[g.Rank()] = v
		if _, err := g.AllGather(ctx, nil); err != nil {
			return err
		}
		for name, foreign := range map[string]trainer.Floats{
			"the heap":     {Host: make([]float32, 10)},
			"another rank": vectors[1-g.Rank()],
		} {
			_, err := g.AllReduce(ctx, foreign)
			if err == nil || !strings.Contains(err.Error(), "Alloc") {
				return fmt.Errorf("AllReduce on memory of %s returns %v", name, err)
			}
			if err := g.Broadcast(ctx, foreign, 0); err == nil {
				return fmt.Errorf("Broadcast of memory of %s returns no error", name)
			}
		}
		return g.Broadcast(ctx, v, 1)
	}).Wait()
	if err != nil {
		t.Error(err)
	}
}

// AllReduce returns immediately, and the operation completes in the background if another goroutine calls the
// returned wait function.
func TestAllReduceOverlapsWithComputation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		err := local.Spawn(t.Context(), 2, func(ctx context.Context, g *local.Group) error {
			v, err := g.Alloc(10)
			if err != nil {
				return err
			}
			if g.Rank() == 1 {
				time.Sleep(time.Second)
			}
			began := time.Now()
			wait, err := g.AllReduce(ctx, v)
			if err != nil {
				return err
			}
			if d := time.Since(began); d != 0 {
				return fmt.Errorf("AllReduce took %v on rank %d", d, g.Rank())
			}
			done := make(chan error, 1)
			go func() { done <- wait() }()
			time.Sleep(3 * time.Second) // simulate computation
			select {
			case err := <-done:
				return err
			default:
				return fmt.Errorf("rank %d: the all-reduce is not complete", g.Rank())
			}
		}).Wait()
		if err != nil {
			t.Error(err)
		}
	})
}

func TestAllGatherIsSafeForConcurrentUse(t *testing.T) {
	err := local.Spawn(t.Context(), 3, func(ctx context.Context, g *local.Group) error {
		var callers sync.WaitGroup
		errs := make(chan error, 8)
		for range cap(errs) {
			callers.Go(func() {
				for range 50 {
					if _, err := g.AllGather(ctx, []byte("same")); err != nil {
						errs <- err
						return
					}
				}
			})
		}
		callers.Wait()
		close(errs)
		return <-errs
	}).Wait()
	if err != nil {
		t.Error(err)
	}
}

// AllReduce makes only one heap allocation per call, for the wait function that it returns.
func TestAllReduceAllocatesOnce(t *testing.T) {
	if testing.CoverMode() != "" {
		t.Skip("coverage counts allocate")
	}
	const runs = 200
	err := local.Spawn(t.Context(), 2, func(ctx context.Context, g *local.Group) error {
		v, err := g.Alloc(10_000)
		if err != nil {
			return err
		}
		step := func() {
			wait, err := g.AllReduce(ctx, v)
			if err != nil {
				panic(err)
			}
			if err := wait(); err != nil {
				panic(err)
			}
		}
		for range 10 {
			step()
		}
		if g.Rank() == 1 {
			for range runs + 1 {
				step()
			}
			return nil
		}
		// AllocsPerRun counts the allocations of both ranks.
		if n := testing.AllocsPerRun(runs, step); n > 2.5 {
			return fmt.Errorf("an all-reduce makes %v allocations on 2 ranks, want 2", n)
		}
		return nil
	}).Wait()
	if err != nil {
		t.Error(err)
	}
}

// With ReduceAcross, AllReduce sums the vectors of all ranks in two groups of different sizes. An error from the
// ReduceAcross callback is propagated.
func TestReduceAcross(t *testing.T) {
	const parts, n = 2, 1000
	boom := errors.New("boom")
	for _, broken := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var lanes [parts]*local.Ranks // one link between the two groups for each part
			var between [parts][2]*local.Group
			for p := range lanes {
				var joined sync.WaitGroup
				joined.Add(2)
				lanes[p] = local.Spawn(t.Context(), 2, func(ctx context.Context, g *local.Group) error {
					between[p][g.Rank()] = g
					joined.Done()
					<-ctx.Done()
					return nil
				})
				joined.Wait()
			}
			var groups [2]*local.Ranks
			for k, size := range []int{2, 3} {
				groups[k] = local.Spawn(t.Context(), size, func(ctx context.Context, g *local.Group) error {
					g.ReduceAcross(parts, func(ctx context.Context, part []float32) error {
						if broken {
							return boom
						}
						lane := between[g.Rank()][k]
						v, err := lane.Alloc(len(part))
						if err != nil {
							return err
						}
						copy(v.Host, part)
						wait, err := lane.AllReduce(ctx, v)
						if err != nil {
							return err
						}
						defer copy(part, v.Host)
						return wait()
					})
					v, err := g.Alloc(n)
					if err != nil {
						return err
					}
					for i := range v.Host {
						v.Host[i] = float32(i + g.Rank() + 10*k)
					}
					wait, err := g.AllReduce(ctx, v)
					if err != nil {
						return err
					}
					if err := wait(); err != nil {
						return err
					}
					for i, x := range v.Host {
						if want := float32(5*i + 0 + 1 + 10 + 11 + 12); x != want {
							return fmt.Errorf("value %d is %v on rank %d of group %d, want %v", i, x, g.Rank(), k, want)
						}
					}
					return nil
				})
			}
			for _, r := range groups {
				if err := r.Wait(); broken != errors.Is(err, boom) || !broken && err != nil {
					t.Error(err)
				}
			}
			for _, r := range lanes {
				r.Stop(nil)
				r.Wait()
			}
		})
	}
}
