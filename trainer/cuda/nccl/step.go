package nccl

import (
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/internal/agreement"
	"github.com/shardfeed/shardfeed/trainer/internal/collective"
	"github.com/shardfeed/shardfeed/trainer/internal/schedule"
)

// step implements schedule.Step. For the agreement and the watch goroutine, the whole step is a single call.
type step struct {
	g         *Group
	call      pendingCall
	remaining []schedule.Call
	rows      int // of all ranks
	root      int // the lowest rank that has rows in the update
}

// CanSchedule reports whether BeginStep may replace the collectives of group. It is intended for trainer.DDP.
func (g *Group) CanSchedule(group any) bool { return group == any(g) && g.comm != nil }

// BeginStep agrees with the other ranks on all collectives of a training step. It is intended for trainer.DDP.
func (g *Group) BeginStep(ctx context.Context, calls []schedule.Call, rows schedule.Rows) (schedule.Step, error) {
	op, largest, err := g.describeStep(calls)
	if err != nil {
		return nil, err
	}
	s := &step{g: g, remaining: calls}
	s.call.queued = make(chan struct{})
	data := binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(nil, rows.Step), rows.Update)
	all, err := g.ranks.Exchange(&agreement.Call{Ctx: ctx, Op: op, Data: data, Perform: func(seq uint64) error {
		return g.dispatch(op, seq, &s.call, func() error { return g.growBFloat16Buffers(largest) })
	}})
	if err != nil {
		return nil, err
	}
	g.hasOpenStep.Store(true)
	for rank, theirs := range slices.Backward(all) {
		s.rows += int(binary.LittleEndian.Uint32(theirs))
		if binary.LittleEndian.Uint32(theirs[4:]) > 0 {
			s.root = rank
		}
	}
	return s, nil
}

// describeStep returns the operation that stands for calls, and the length of the largest bucket of gradients.
func (g *Group) describeStep(calls []schedule.Call) (op collective.Op, largest int, err error) {
	var list []byte
	for _, c := range calls {
		var offset uint64 // statistics are in a model's own memory, whose layout depends on the rank's rows
		if c.Kind != schedule.Statistics {
			if offset, err = g.ranks.Offset(trainer.OnDevice(g.e, c.Addr, c.Len)); err != nil {
				return op, 0, err
			}
		}
		if c.Kind == schedule.Gradients {
			largest = max(largest, c.Len)
		}
		list = binary.AppendUvarint(binary.AppendUvarint(append(list, byte(c.Kind)), uint64(c.Len)), offset)
	}
	return collective.Op{Kind: collective.Step, Length: uint64(len(calls)), Root: crc32.ChecksumIEEE(list)}, largest, nil
}

func (s *step) Rows() int { return s.rows }

func (s *step) Queue(ctx context.Context, c schedule.Call) error {
	g := s.g
	if len(s.remaining) == 0 || s.remaining[0] != c {
		return fmt.Errorf("nccl: internal error: %s does not continue with %+v", s.call.name, c)
	}
	if !g.ranks.IsHealthy() {
		return g.Err()
	}
	op := collective.Op{Kind: collective.AllReduce}
	if c.Kind == schedule.Buffers {
		op = collective.Op{Kind: collective.Broadcast, Root: uint32(s.root)}
	}
	part := &pendingCall{name: s.call.name, seq: s.call.seq, values: trainer.OnDevice(g.e, c.Addr, c.Len), isStatistics: c.Kind == schedule.Statistics}
	var err error
	if part.ready, err = g.recordReady(); err == nil {
		err = g.launch(ctx, op, part)
	}
	if err != nil {
		return g.failLaunch(part, err)
	}
	s.remaining = s.remaining[1:]
	g.mu.Lock()
	defer g.mu.Unlock()
	s.call.parts = append(s.call.parts, part)
	return nil
}

func (s *step) Join() error {
	last := s.call.parts[len(s.call.parts)-1] // the group's stream runs them in order
	return s.g.e.Device.Queue(func(t *cuda.Thread) error { return t.Join(t.Compute(), last.end) })
}

func (s *step) End(cause error) {
	defer close(s.call.queued)
	g := s.g
	g.hasOpenStep.Store(false)
	if cause != nil {
		g.Fail(cause)
	}
	err := g.e.Device.Queue(func(t *cuda.Thread) (err error) {
		stream := t.Compute()
		if cause != nil { // the compute stream may not wait for the collectives
			stream = g.stream
		}
		s.call.end, err = t.Record(stream)
		return err
	})
	if err != nil {
		g.ranks.Abort(fmt.Errorf("nccl: %s: %w", s.call.name, err))
	}
}

func (s *step) Wait(ctx context.Context) error { return s.g.waitForResult(ctx, &s.call) }
