package gpu

import (
	"cmp"
	"context"
	"fmt"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/cuda/internal/plan"
	"github.com/shardfeed/shardfeed/trainer/internal/columns"
	"github.com/shardfeed/shardfeed/trainer/internal/modelstate"
	"github.com/shardfeed/shardfeed/trainer/internal/precision"
	"github.com/shardfeed/shardfeed/trainer/internal/schedule"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// column describes a batch column that is stored in GPU memory.
type column struct {
	batch.Field
	addr uintptr
}

// findColumn returns the named column of b. If the column is missing, the error mentions setting, a description of
// the model option that selects the column.
func findColumn(b *batch.Batch, name, setting string) (column, error) {
	if b.Addr == 0 && b.Bytes() > 0 {
		return column{}, errHostBatch
	}
	if err := columns.Require(b, name, setting); err != nil {
		return column{}, fmt.Errorf("gpu: %w", err)
	}
	offset, f := b.Layout.Offset(name)
	return column{f, b.Addr + uintptr(offset)}, nil
}

// findInput is like findColumn, for the input of the first layer.
func findInput(b *batch.Batch, name, setting string) (column, error) {
	c, err := findColumn(b, name, setting)
	if err == nil && !columns.IsDenseNumeric(c.Field) {
		err = fmt.Errorf("gpu: invalid image column %v: must have a fixed shape and an integer, float32 or float64 type", c.Field)
	}
	return c, err
}

// request describes what a model wants to compute for one batch.
type request struct {
	batch *batch.Batch // empty on a rank that only takes part in the communication
	input column
	train bool
	ready func(param int) // called in training once the computation of a gradient is queued

	// Either labels selects the cross-entropy, whose gradient is multiplied by scale, or the host receives the outputs.
	// In training, loss must then fill dy with their gradient. slab is a copy of the batch's memory.
	labels *column
	scale  float64
	loss   func(y nn.Matrix, slab []byte, dy []float32) error
}

// pass is one run of a program. It collects the work that needs no host, to queue it with one call of Device.Queue.
type pass struct {
	request
	*program
	n    *network
	ctx  context.Context
	rows int
	work []func(t *cuda.Thread) error // not yet queued

	step schedule.Step // runs the exchanges on the GPU; nil if they go through the host

	results []byte // receives Plan.Results or Plan.Output
}

// newPass returns the pass that computes r with the given layers, in the named precision.
func (n *network) newPass(ctx context.Context, net []nn.Layer, params []*trainer.Param, precisionName string, r request) (*pass, error) {
	prec, err := precision.Parse(precisionName)
	if err != nil {
		return nil, fmt.Errorf("gpu: %w", err)
	}
	if n.hasUnfinishedPass {
		if err := n.e.waitForCompute(ctx); err != nil {
			return nil, err
		}
	}
	n.hasUnfinishedPass = true
	p := &pass{request: r, n: n, ctx: ctx, rows: r.batch.Rows()}
	c := plan.Config{Rows: p.rows, Shape: r.input.Shape, Type: plan.Float32, Train: r.train, CrossEntropy: r.labels != nil}
	if prec == precision.BFloat16 {
		c.Type = plan.BFloat16
	}
	if !r.train {
		c.Rows = paddedRows(p.rows)
	}
	p.program, err = n.program(net, params, c, prec)
	return p, err
}

// run computes the request, and waits for the GPU. p.results is then valid until the model's next pass. If
// begin is not nil, the pass announces its communication to it.
func (p *pass) run(begin schedule.Begin) (err error) {
	defer func() { p.n.hasUnfinishedPass = err != nil }()
	output := cmp.Or(p.Results, p.Output)
	if p.results, err = p.n.hostBuffer(&p.n.results, output.Bytes()); err != nil {
		return err
	}
	if begin != nil {
		if p.step, err = begin(p.ctx, p.stages()); err != nil {
			return err
		}
	}
	for i, s := range p.Segments {
		p.add(func(t *cuda.Thread) error { return p.queueSegment(t, i, p.n.arena.Addr) })
		if err := p.finishSegment(s); err != nil {
			return err
		}
	}
	if p.train && p.loss != nil {
		return p.flush() // the loss is already known
	}
	p.copyOut(p.results, output)
	if p.loss != nil {
		return p.callLoss()
	}
	// This wait also covers the checks of the gradients that ready has queued, whose results the caller needs next.
	return p.flushAndWait()
}

// stages describes the communication after each segment.
func (p *pass) stages() []schedule.Stage {
	stages := make([]schedule.Stage, len(p.Segments))
	for i, s := range p.Segments {
		stages[i].Ready = s.Ready
		if s.Exchange != nil {
			stages[i].Statistics, stages[i].Group = p.statistics(s.Exchange), s.Exchange.Layer.Group
		}
	}
	return stages
}

func (p *pass) statistics(x *plan.Exchange) schedule.Call {
	return schedule.Call{Kind: schedule.Statistics, Addr: x.Totals.Addr(p.n.arena.Addr), Len: x.Totals.Channels}
}

// finishSegment does the host's work after s.
func (p *pass) finishSegment(s plan.Segment) error {
	if len(s.Ready) > 0 {
		if err := p.flush(); err != nil {
			return err
		}
		for _, param := range s.Ready {
			p.ready(param)
		}
	}
	switch {
	case s.Exchange != nil:
		return plan.LayerError(s.Exchange.Layer.Name, p.exchange(s.Exchange))
	case s.NeedsGradient && p.rows > 0:
		p.copyOut(p.results, p.Output)
		return p.callLoss()
	}
	return nil
}

// addInputs adds the work that fills the program's input tensors. It stays outside the graphs, because the batch's
// address, the scale and the seeds change in every step.
func (p *pass) addInputs(random nn.Pass, state *modelstate.Param) error {
	if err := p.addSeeds(random, state); err != nil || p.input.Name == "" {
		return err
	}
	divisor := float32(1)
	if p.input.Type == batch.Uint8 {
		isScaled, err := p.n.scaling.IsScaled(state, p.batch, p.input.Name, p.train)
		if err != nil {
			return fmt.Errorf("gpu: %w", err)
		}
		if isScaled {
			divisor = 255
		}
	}
	if p.rows == 0 {
		return nil
	}
	ops := []plan.Op{plan.FromRows(p.Input, p.input.addr, p.input.Type, divisor, p.rows)}
	if p.labels != nil {
		ops = append(ops, p.SetTargets(p.labels.addr, p.labels.Type, p.scale/float64(p.rows), p.rows))
	}
	p.add(func(t *cuda.Thread) error { return p.queue(t, p.n.arena.Addr, ops...) })
	return nil
}

// addSeeds adds the copy of the seeds from which each Dropout generates the masks that it has on the CPU.
func (p *pass) addSeeds(random nn.Pass, state *modelstate.Param) error {
	if p.Seeds == nil {
		return nil
	}
	// It is safe to overwrite the buffer: the host has waited for the previous forward pass, which came after its copy.
	host, err := p.n.hostBuffer(&p.n.seeds, p.Seeds.Bytes())
	if err != nil {
		return err
	}
	random.Seed, random.Samples = state.Masks.Source(random.Seed, random.Samples)
	seeds := view[uint64](host)[:0]
	for _, l := range p.Dropouts {
		random.Layer = l.Number
		for row := range p.rows {
			high, low := l.MaskSeed(&random, row)
			seeds = append(seeds, high, low)
		}
	}
	p.copyIn(p.Seeds, host)
	return nil
}

// exchange sums the statistics of a synchronized BatchNorm over all ranks.
func (p *pass) exchange(x *plan.Exchange) error {
	if p.step == nil {
		return p.exchangeOnHost(x)
	}
	if p.step.Rows()*x.Area == 1 {
		return plan.ErrOneValue
	}
	if err := p.flush(); err != nil {
		return err
	}
	return p.step.Queue(p.ctx, p.statistics(x))
}

func (p *pass) exchangeOnHost(x *plan.Exchange) error {
	host, err := p.n.hostBuffer(&p.n.totals, 8*x.Totals.Channels)
	if err != nil {
		return err
	}
	p.copyOut(host, x.Totals)
	if err := p.flushAndWait(); err != nil {
		return err
	}
	totals, err := trainer.Totals(p.ctx, x.Layer.Group, view[float64](host)...)
	if err != nil {
		return err
	}
	if count := totals[len(totals)-1]; count == 1 {
		return plan.ErrOneValue
	}
	copy(view[float64](host), totals)
	p.copyIn(x.Totals, host)
	return p.flush() // before the next exchange can replace the buffer
}

// callLoss calls the custom loss, once the outputs and the batch are on the host. In training, it adds the copy of the
// gradient to the GPU.
func (p *pass) callLoss() error {
	slab, slabErr := p.n.hostBuffer(&p.n.slab, p.batch.Bytes())
	dy, dyErr := p.n.hostBuffer(&p.n.outputGradient, 4*p.rows*p.Columns)
	if err := cmp.Or(slabErr, dyErr); err != nil {
		return err
	}
	p.add(func(t *cuda.Thread) error { return t.CopyOut(t.Compute(), slab, p.batch.Addr) })
	if err := p.flushAndWait(); err != nil { // this also waits for the previous step's copy from dy
		return err
	}
	if err := p.loss(p.outputs(), slab, view[float32](dy)); err != nil {
		return err
	}
	if p.train {
		p.copyIn(p.OutputGradient, dy)
	}
	return nil
}

// outputs returns the outputs of a pass without labels.
func (p *pass) outputs() nn.Matrix {
	return nn.Matrix{Rows: p.rows, Cols: p.Columns, Data: view[float32](p.results)[:p.rows*p.Columns]}
}

// resultRow returns a row of the results of a pass with labels, such as plan.Losses.
func resultRow[T float64 | int64](p *pass, row int) []T {
	return view[T](p.results[row*p.Results.RowBytes():])[:p.rows]
}

func (p *pass) add(work func(t *cuda.Thread) error) { p.work = append(p.work, work) }

func (p *pass) copyIn(dst *plan.Tensor, src []byte) {
	p.add(func(t *cuda.Thread) error { return t.CopyIn(t.Compute(), dst.Addr(p.n.arena.Addr), src) })
}

func (p *pass) copyOut(dst []byte, src *plan.Tensor) {
	p.add(func(t *cuda.Thread) error { return t.CopyOut(t.Compute(), dst, src.Addr(p.n.arena.Addr)) })
}

// flush queues the collected work, without waiting for it.
func (p *pass) flush() error {
	if len(p.work) == 0 {
		return nil
	}
	if !p.isCaptured() { // the libraries may initialize for each thread, which must not happen during a capture
		return p.n.e.Device.Do(p.queueWork)
	}
	return p.n.e.Device.Queue(p.queueWork)
}

func (p *pass) flushAndWait() error {
	if !p.isCaptured() {
		if err := p.flush(); err != nil {
			return err
		}
	}
	return p.n.e.runAndWait(p.ctx, p.queueWork)
}

func (p *pass) queueWork(t *cuda.Thread) error {
	for _, work := range p.work {
		if err := work(t); err != nil {
			return err
		}
	}
	p.work = p.work[:0]
	return nil
}
