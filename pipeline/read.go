package pipeline

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/fault"
)

// stage changes a batch after its rows are gathered.
type stage struct {
	apply func(context.Context, *batch.Batch) (*batch.Batch, error) // as Config.Transform
	spent *atomic.Int64
}

// switchableAllocator is an allocator that can be exchanged until the first batch is read.
type switchableAllocator struct{ batch.Allocator }

// Read returns the batch of any step, without prefetching. The caller releases it. If a sample
// can't be read, the error is a *batch.SampleError. If its file is lost, it is a *shards.LostError.
func (p *Pipeline) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	b, _, err := p.ReadReplaced(ctx, step)
	return b, err
}

// ReadReplaced is like Read. It also returns the resolved step with the replacements of lost samples,
// but not with those of single bad ones. It is plumbing.
func (p *Pipeline) ReadReplaced(ctx context.Context, step batch.Step) (*batch.Batch, batch.Step, error) {
	step, err := p.Resolve(ctx, step) // bad rows are replaced, not their buckets
	if err != nil {
		return nil, step, err
	}
	return p.skipper.read(ctx, step)
}

// Resolve returns a step of the plan as its batch will have it: with rows and Groups in place of
// buckets. Read takes both forms. It is plumbing.
func (p *Pipeline) Resolve(ctx context.Context, step batch.Step) (batch.Step, error) {
	if !p.set.Packed() {
		if err := p.count(ctx, step); err != nil {
			return step, err
		}
	}
	return p.reader.Resolve(ctx, step)
}

// Sources returns the Sources that the batch of a resolved step will have. It is plumbing.
func (p *Pipeline) Sources(ctx context.Context, step batch.Step) ([]int, error) {
	return p.reader.Sources(ctx, step.Samples)
}

// read is Read without replacing bad samples.
func (p *Pipeline) read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	b, err := p.gather(ctx, step)
	for _, s := range p.stages {
		if err != nil {
			return nil, err
		}
		b, err = s.run(ctx, b)
	}
	return b, err
}

// gather reads the rows of a step.
func (p *Pipeline) gather(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	if err := p.await(ctx, step); err != nil {
		return nil, err
	}
	spent := &p.times.gather
	if p.own {
		spent = &p.times.transform
	}
	defer addSince(spent, time.Now())
	sources, err := p.Sources(ctx, step)
	if err != nil {
		return nil, err
	}
	b, err := p.reader.Read(ctx, step)
	if err == nil && sources != nil {
		b.Sources = sources
	}
	if err == nil && p.cfg.Origins {
		if err := p.setOrigins(ctx, b, step.Samples); err != nil {
			b.Release()
			return nil, err
		}
	}
	if bad, ok := errors.AsType[*batch.SampleError](err); ok && errors.Is(bad, fault.ErrIncomplete) {
		bad.Err = fmt.Errorf("%s: %w", p.File(bad.Sample), bad.Err)
	}
	return b, err
}

// run applies the stage. It releases in, unless it returns it.
func (s stage) run(ctx context.Context, in *batch.Batch) (out *batch.Batch, err error) {
	defer addSince(s.spent, time.Now())
	defer func() { // also after a panic
		if out != in {
			in.Release()
		}
	}()
	return s.apply(ctx, in)
}
