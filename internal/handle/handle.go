// Package handle connects the public types shards.Table and pipeline.Pipeline to their implementations, without adding
// to their API. Each public type embeds a slot from this package. The slots' methods are unexported, but are still
// promoted, so the functions here also work for a user's type that embeds a Table or a Pipeline.
//
// This package imports neither implementation, so that trainer/loop links no file formats.
package handle

import (
	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/sampler"
)

// Table has the methods of *storage.Table that trainer/loop needs.
type Table interface{ Traits() traits.Traits }

// A TableSlot holds the *storage.Table of a shards.Table.
type TableSlot struct{ table Table }

func (s *TableSlot) tableSlot() *TableSlot { return s }

type tableHolder interface{ tableSlot() *TableSlot }

// WithTable stores table in public, and returns public.
func WithTable[P tableHolder](public P, table Table) P {
	public.tableSlot().table = table
	return public
}

// MustTable returns the table that WithTable has stored in public. T is *storage.Table.
func MustTable[T Table](public tableHolder) T { return public.tableSlot().table.(T) }

// TableOf returns the storage table behind v, which may be a shards.Table, a type that embeds one, or a storage table
// itself. It reports whether there is one.
func TableOf(v any) (Table, bool) {
	if holder, ok := v.(tableHolder); ok {
		return holder.tableSlot().table, true
	}
	table, ok := v.(Table)
	return table, ok
}

// Pipeline has the public methods by which trainer/loop recognizes a pipeline. A type that embeds a pipeline.Pipeline
// may override them.
type Pipeline interface {
	Len() int
	Sampler() sampler.Distributed
	Plan() loader.Plan
	Steps() int
	Prefetch() loader.Config
}

// Engine has the other methods of *engine.Pipeline that trainer/loop and bench need.
type Engine interface {
	HasStreams() bool
	Endless() bool
	DropsLast() bool
	Seek(epoch, skip int)
	Cursor(after batch.Step) sampler.Cursor
	LoaderConfig() loader.Config
	AddStats(loader.Stats)
}

// Plan is implemented by the plan of a pipeline. Its epochs can differ in length: after files were added in the
// middle of an epoch, that epoch finishes on the old files.
type Plan interface {
	SamplerAt(epoch int) sampler.Distributed
	CursorAt(epoch, batchesDone int) sampler.Cursor
	Engine() Engine
}

// A PipelineSlot holds the *engine.Pipeline of a pipeline.Pipeline.
type PipelineSlot struct{ engine Engine }

func (s *PipelineSlot) pipelineSlot() *PipelineSlot { return s }

type pipelineHolder interface{ pipelineSlot() *PipelineSlot }

// WithEngine stores engine in public, and returns public.
func WithEngine[P pipelineHolder](public P, engine Engine) P {
	public.pipelineSlot().engine = engine
	return public
}

// MustEngine returns the engine that WithEngine has stored in public. E is *engine.Pipeline or [Engine].
func MustEngine[E Engine](public pipelineHolder) E { return public.pipelineSlot().engine.(E) }

// EngineOf returns the engine behind v, which may be a pipeline.Pipeline, a type that embeds one or forwards
// its methods, or an engine itself. It reports whether there is one.
func EngineOf(v any) (Engine, bool) {
	if holder, ok := v.(pipelineHolder); ok {
		return holder.pipelineSlot().engine, true
	}
	if p, ok := v.(Pipeline); ok {
		if plan, ok := p.Plan().(Plan); ok {
			return plan.Engine(), true
		}
	}
	return nil, false
}
