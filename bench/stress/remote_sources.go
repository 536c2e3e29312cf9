package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shardfeed/shardfeed/internal/measuring"
	"github.com/shardfeed/shardfeed/internal/measuring/child"
	pipe "github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
)

// sourcesRun configures the "remote/sources" benchmark, in which the ranks on one machine read a mixture of many
// remote datasets. The ranks are separate processes that share a cache.
type sourcesRun struct {
	remoteShape
	maxOpenFiles int           // file descriptor limit of each rank (ulimit -n)
	timeout      time.Duration // maximum wait for the first batch
	idleInterval time.Duration // duration of each measurement of idle CPU usage
}

func measureRemoteSources(ctx context.Context, c config, report func(...result)) error {
	shape := remoteShape{sources: 100, shards: 8, rows: 512, rowBytes: 2 << 10, ranks: 8, batch: 256}
	run := sourcesRun{remoteShape: shape, maxOpenFiles: 1024, timeout: 30 * time.Second, idleInterval: 2 * time.Second}
	s, err := shape.newStore(ctx, c.Dir)
	if err != nil {
		return err
	}
	defer s.close()
	for _, indexed := range []bool{true, false} {
		results, err := run.measure(ctx, c, s, indexed)
		if err != nil {
			return err
		}
		report(results...)
	}
	return nil
}

// measure runs the benchmark with an empty cache. The ranks pause after their first batch, so that their idle CPU
// usage can be measured, and then finish the epoch. If indexed is true, they open the datasets through index files
// instead of URL patterns.
func (run sourcesRun) measure(ctx context.Context, c config, s *store, indexed bool) ([]result, error) {
	if err := errors.Join(checkProcFS(), s.reset()); err != nil {
		return nil, err
	}
	name, urlOf := "indexed", s.indexURL
	if !indexed {
		name, urlOf = "no index", s.sourceURL
	}
	rank := mixtureTask{Order: c.remoteOrder(), Cache: s.cacheDir(), Rows: run.rows, Batch: run.batch, World: run.ranks}
	for source := range run.sources {
		rank.Sources = append(rank.Sources, urlOf(source))
	}

	ctx, cancel := context.WithCancel(ctx)
	group, ctx := errgroup.WithContext(ctx)
	defer group.Wait()
	defer cancel()
	program := slices.Concat([]string{"sh", "-c", `ulimit -n "$0" && exec "$@"`, strconv.Itoa(run.maxOpenFiles)}, c.Program)
	paused := make(chan io.Closer, run.ranks)
	var ranks processTree
	began := time.Now()
	for i := range run.ranks {
		rank.Rank = i
		process := child.ForTask(program, task{Mixture: &rank, Seed: c.Seed})
		process.Env = append(process.Env, localRankEnv(i, run.ranks)...)
		process.Stdout = notifyWriter(sync.OnceFunc(func() { paused <- process.Stdin }))
		if err := process.Start(ctx); err != nil {
			return nil, cmp.Or(context.Cause(ctx), err) // an earlier rank may have failed
		}
		ranks.add(process.PID)
		group.Go(func() error {
			if err := process.Wait(); err != nil {
				return fmt.Errorf("rank %d: %w", i, err)
			}
			return nil
		})
	}

	timeout := time.After(run.timeout)
	var inputs []io.Closer
	for range run.ranks {
		select {
		case stdin := <-paused:
			inputs = append(inputs, stdin)
		case <-timeout:
			return []result{resultWithTarget(name+", stopped before the first batch", run.timeout.Seconds(), 5, "s")}, nil
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	firstBatch := time.Since(began).Seconds()
	startCPU := ranks.cpuSeconds()
	idle, err := run.measureIdleCPU(ctx, s, &ranks)
	if err != nil {
		return nil, err
	}
	for _, stdin := range inputs {
		stdin.Close()
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}

	return []result{
		resultWithTarget(name+", first batch on all ranks", firstBatch, 5, "s"),
		{Label: name + ", CPU time until then", Value: startCPU, Unit: "s"},
		resultWithTarget(name+", idle", idle, 0.1, "cores"),
		resultWithTarget(name+", fetches of a shard", s.percentDownloaded(nil)/100, 1.15, "times"),
		{Label: name + ", most fetches of a shard", Value: slices.Max(s.downloadCounts()), Unit: "times"},
	}, nil
}

// notifyWriter is an io.Writer that calls the underlying function on every write, and discards the data.
type notifyWriter func()

func (f notifyWriter) Write(b []byte) (int, error) {
	f()
	return len(b), nil
}

// localRankEnv returns the environment variables that torchrun sets for ranks on the same machine.
func localRankEnv(rank, ranks int) []string {
	return []string{fmt.Sprint("LOCAL_RANK=", rank), fmt.Sprint("LOCAL_WORLD_SIZE=", ranks)}
}

// measureIdleCPU returns the CPU usage of the paused ranks, in cores. It takes the median over three intervals in
// which nothing is downloaded. If the downloads never stop, it uses the last three of ten intervals.
func (run sourcesRun) measureIdleCPU(ctx context.Context, s *store, ranks *processTree) (float64, error) {
	const intervals, maxIntervals = 3, 10
	var cores []float64
	for i := 0; len(cores) < intervals; i++ {
		served := s.server.Bytes("")
		cpu := ranks.cpuSeconds()
		began := time.Now()
		if err := sleep(ctx, run.idleInterval); err != nil {
			return 0, err
		}
		if s.server.Bytes("") == served || i >= maxIntervals-intervals {
			cores = append(cores, (ranks.cpuSeconds()-cpu)/time.Since(began).Seconds())
		}
	}
	return measuring.Median(cores), nil
}

// sleep pauses for duration d. If ctx is canceled first, it returns the cause.
func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// A mixtureTask tells a subprocess to read one epoch from a mixture of remote datasets. After the first batch, the
// process prints a line and pauses until its standard input is closed.
type mixtureTask struct {
	Sources            []string
	Order, Cache       string
	Rows               int // rows per shard
	Batch, Rank, World int
}

func (m *mixtureTask) run(ctx context.Context, seed uint64) error {
	cfg := pipe.Config{Order: m.Order, Seed: seed, BatchSize: m.Batch, Rank: m.Rank, World: m.World}
	cfg.Cache = m.Cache
	p, err := newMixture(m.Sources, slices.Repeat([]float64{1}, len(m.Sources))).Open(ctx, cfg)
	if err != nil {
		return err
	}
	defer p.Close()
	for b, err := range p.Epoch(ctx, 0, 0) {
		if err != nil {
			return err
		}
		if err := checkRows(b, m.Rows); err != nil {
			return err
		}
		if b.Index == 0 {
			fmt.Println()
			if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
				return err
			}
		}
	}
	return p.Close()
}

func newMixture(urls []string, weights []float64) pipe.Dataset {
	var sets []pipe.Dataset
	for _, url := range urls {
		sets = append(sets, pipe.Files(url, shards.Options{}))
	}
	return pipe.Mix(sets, weights, 0)
}
