package feed

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"os"
	"reflect"
	"runtime"
	"slices"
	"strconv"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/feed/rows"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/platform/cores"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/waiting/stall"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/sampler"
)

// handleOpenRequest reads the initial Request from c, opens the pipeline, and responds with the dataset's metadata or
// an error. It reports whether it succeeded.
func (s *server) handleOpenRequest(ctx context.Context, c callConn, show ProgressFunc) bool {
	r := &s.request
	err := c.decoder.Decode(r)
	if err == nil {
		err = r.receiveArrays(c)
	}
	if err != nil {
		s.respond(c, nil, invalidRequest{err})
		return false
	}
	s.tempFile.path = r.Temporary
	go exitWithParent(r.Parent, s.writes.shutdown, s.tempFile.inUse.Lock)
	stopProgress := show(&r.Options)
	s.installExceptionWarnings(&r.Options)
	s.muteStallsDuringTransform(&r.Options)
	if r.Timeout != 0 {
		s.stall.installHook(&r.Options)
	}
	restore := s.warnings.redirect(c.sendWarning)
	r.Warn = func(message string) { s.warnings.add(r.translateOptionNames(message)) }
	r.WarnResume = func(message string) {
		s.warnings.deliver(warning{text: r.translateOptionNames(message), isResumeWarning: true})
	}
	err = s.open(ctx, c)
	if err == nil && r.hasColumns() { // Go builds the batches, so later warnings use the message socket
		s.warnings.setSender(func(w warning) {
			_ = s.socket.send(append(appendInt64s(nil, warningMessage, w.answerKind()), truncate(w.text)...))
		})
	}
	restore()
	stopProgress()
	if err != nil {
		s.respond(c, nil, classifyOpenError(err))
		return false
	}
	table, err := json.Marshal(s.table)
	s.respond(c, table, err)
	return err == nil
}

// hasColumns reports whether the batches sent to Python contain column data, rather than only sample indices.
func (r *Request) hasColumns() bool { return r.Length == nil && !r.AsRows && r.Scan == nil }

// exitWithParent waits for the process with PID parent to exit, runs the cleanup functions, and then exits this
// process. Waiting for the socket to close is not enough, because forks of the parent may keep it open. If parent is
// 0, it returns immediately.
func exitWithParent(parent int, cleanups ...func()) {
	if parent != 0 {
		awaitExit(parent)
		for _, f := range cleanups {
			f()
		}
		os.Exit(0)
	}
}

// open opens the pipeline for s.request and stores its metadata in s.table. If opening stalls for
// Request.OpenTimeout, it notifies Python through c.
func (s *server) open(ctx context.Context, c callConn) error {
	r, t := s.request, &s.table
	share := r.coresPerRank(runtime.NumCPU())
	if r.LocalRanks == 0 { // a Dataset does not know the number of ranks
		share = cores.RankShare(cores.LocalRanks())
	}
	ctx = cores.With(ctx, share)
	if r.OpenTimeout != 0 {
		var stop func()
		ctx, stop = stall.Watch(ctx, r.OpenTimeout, func(cause string) { c.send(stuckAnswer, []byte(truncate(cause))) })
		defer stop()
	}
	cfg, err := r.config()
	if err != nil {
		return err
	}
	if r.Scan != nil {
		return s.openScan(ctx, cfg)
	}
	data := engine.Files(r.Path, storage.Options{})
	s.arena = &arena{
		TempFile:   &s.tempFile,
		Share:      s.shareMemory,
		ExtraBytes: 8*r.BatchSize + batch.Align,
		buffers:    map[*byte]*buffer{},
		classes:    map[int]*sizeClass{},
	}
	if r.Operation != nil || r.Stream != nil {
		if data, err = s.buildDataset(r, engine.Packing{}); err != nil {
			return err
		}
		s.arena.ExtraBytes += 8 * r.BatchSize // space for each sample's source index
	}
	cfg.Origins = r.Origins && r.hasColumns() // without columns, Python uses Call.Origins instead
	if cfg.Origins {
		s.arena.ExtraBytes += originBytes
	}
	cfg.DropBad = r.DropBad && r.hasColumns() // without columns, the Python workers drop bad rows
	if cfg.DropBad {
		s.arena.ExtraBytes += 8 // space for the length prefix of the dropped samples
	}
	switch {
	case r.Length != nil:
		// Python reads and pads the rows itself, so omit the options that New would reject.
		cfg.Options = storage.Options{SkipBad: cfg.SkipBad, Skipped: cfg.Skipped, Alloc: cfg.Alloc, Warn: cfg.Warn}
		cfg.Images = engine.Images{}
		s.pipeline, err = engine.New(indexOnlyData{*r.Length, s.arena}, cfg)
	case r.AsRows:
		if s.rows, err = rows.Open(ctx, data, cfg); err == nil {
			s.rows.Keep = r.Keep
			s.pipeline = s.rows.Pipeline
		}
	default:
		cfg.Alloc = s.arena
		s.pipeline, err = data.Open(ctx, cfg)
	}
	if err != nil {
		return err
	}
	p := s.pipeline
	s.draws = p.Plan().(fixedDrawQueries)
	t.EpochLimit = r.translateOptionNames(s.draws.TakeEpochLimit())
	t.Rows = p.Len()
	t.Batches = p.Steps()
	t.Order = p.Cursor(batch.Step{}).Order
	t.Samples = p.Samples()
	t.Sources = r.hasSources()
	t.Origins = cfg.Origins
	t.Dropped = cfg.DropBad
	t.Contiguous = p.Sampler().Contiguous()
	t.Buckets = p.Buckets()
	t.Snapshots = p.Snapshots()
	t.Streams = p.HasStreams()
	t.Endless = p.Endless()
	if r.AsRows && !t.Streams {
		t.Version = p.Version()
	}
	t.Workers, t.Prefetch = p.Prefetch().Workers, p.Prefetch().Prefetch
	t.Cores = r.coresPerRank(runtime.NumCPU())
	t.MaxAhead = max(2, t.Prefetch/2)
	if !r.hasColumns() {
		t.MaxAhead = 64 // sample indices take very little memory
	}
	s.arena.MaxSpare = 2*max(t.Prefetch, t.MaxAhead) + 8
	s.initLoader()
	if err := s.setColumns(); err != nil {
		return err
	}
	if r.ImageBytes {
		if err := s.preferImageBytes(); err != nil {
			return err
		}
	}
	return s.loadDeclaredTypes(ctx)
}

// preferImageBytes makes the pipeline leave images as bytes where Python can look up their floats, and sets the
// Lookup of those columns.
func (s *server) preferImageBytes() error {
	lookups, err := s.pipeline.PreferImageBytes()
	for i, c := range s.table.Columns {
		s.table.Columns[i].Lookup = lookups[c.Name]
	}
	return err
}

// fixedDrawQueries is implemented by the plan of a newly opened pipeline, which documents the methods.
type fixedDrawQueries interface {
	TakeEpochLimit() string
	OmittedRow() (string, error)
}

// samplerPrefetchSteps is the number of steps to prefetch from a Python sampler when Config.AutoWorkers is set.
const samplerPrefetchSteps = 64

// initLoader creates s.loader, whose worker count and prefetch depth are shared by all iterations.
func (s *server) initLoader() {
	r, t := s.request, &s.table
	cfg := s.pipeline.LoaderConfig()
	cfg.MinPrefetch = max(1, t.Prefetch-t.MaxAhead) // batches already sent to Python count as prefetched
	// How far ahead a Python sampler is read must not depend on timing, because the sampler may share random number
	// generators with the training loop.
	samplerNeedsFixedDepth := r.OwnSampler && !r.AutoWorkers
	if cfg.Prefetch != 0 || !r.hasColumns() || samplerNeedsFixedDepth {
		cfg.Prefetch = cfg.MinPrefetch
	} else if r.OwnSampler {
		t.Prefetch = max(t.Prefetch, samplerPrefetchSteps)
	}
	s.loader = loader.New(s.pipeline.Plan(), s.fetcher(nil), cfg)
}

// setColumns sets the fields of s.table that depend on the pipeline's columns.
func (s *server) setColumns() (err error) {
	p, t := s.pipeline, &s.table
	if s.rows != nil {
		t.Names = s.rows.Names()
	}
	if s.request.hasColumns() && p.Columns() != nil {
		if t.Columns, err = s.request.describeColumns(p); err != nil {
			return err
		}
	}
	t.Stored = nil
	t.Classes = map[string][]string{}
	if p.Table() != nil {
		maps.Copy(t.Classes, p.Table().Categories())
	}
	for _, c := range p.Columns() {
		t.Stored = append(t.Stored, Column{Field: c.Field, Kind: c.Kind})
		if c.Classes != nil {
			t.Classes[c.Name] = c.Classes
		}
	}
	return nil
}

// config returns a copy of r.Config, completed with defaults and with settings derived from the other fields of r.
func (r Request) config() (cfg engine.Config, err error) {
	cfg = r.Config
	if cfg.Workers == 0 {
		cfg.Workers = r.coresPerRank(runtime.NumCPU())
	}
	cfg.Prefetch = cfg.Workers * min(r.PrefetchFactor, math.MaxInt/max(1, cfg.Workers))
	// ImageNames changes the column kinds, which the image options depend on
	cfg.ImageNames = r.Keep == rows.KeepSource && reflect.ValueOf(cfg.Images).IsZero()
	// A Python sampler's order is not known in advance.
	if r.OwnSampler {
		cfg.Order, cfg.Sampler = "", func([]int) (sampler.Order, error) { return sampler.Sequential(0), nil }
	}
	cfg.Lists = slices.Sorted(maps.Keys(r.Pad))
	if cfg.Fill, err = parseColumnValues(r.Fill); err == nil {
		cfg.Pad, err = parseColumnValues(r.Pad)
	}
	return cfg, err
}

// coresPerRank returns the number of CPU cores that this rank may use. cpus is the number of CPUs that the process
// may run on.
func (r Request) coresPerRank(cpus int) int { return cores.Share(r.LocalRanks, r.RanksOnCores, cpus) }

// parseColumnValues parses the per-column values of Request.Fill or Request.Pad as floats, skipping nil entries.
func parseColumnValues(texts map[string]*string) (values map[string]float64, err error) {
	if len(texts) == 0 {
		return nil, nil
	}
	values = map[string]float64{}
	for name, text := range texts {
		if text == nil {
			continue
		}
		if values[name], err = strconv.ParseFloat(*text, 64); err != nil {
			return nil, fmt.Errorf("column %q: %w", name, err)
		}
	}
	return values, nil
}

// describeColumns returns the descriptions of p's columns that Python needs to interpret a batch. Python has no
// ragged arrays, so it returns an error if r.Pad does not specify how to handle a column of variable-length lists.
func (r Request) describeColumns(p *engine.Pipeline) (all []Column, err error) {
	if p.Buckets() != "" || slices.ContainsFunc(p.Columns(), func(c storage.Column) bool { return c.Kind == "offsets" }) {
		return r.describePaddedColumns(p.Columns())
	}
	for _, c := range p.Columns() {
		value, hasPad := r.Pad[c.Name]
		isList := c.Ragged() && (c.Kind == "number" || c.Kind == "bool")
		isMissingPad := isList && !hasPad
		isByteList := c.Kind == "number" && c.Type == batch.Uint8 && len(c.Shape) == 1
		switch {
		case hasPad && !isList:
			return nil, fmt.Errorf("cannot pad column %q because it does not contain variable-length lists of numbers "+
				"or arrays that differ only in their first dimension; remove it from the pad argument", c.Name)
		// The column is ragged only because of max_length.
		case isMissingPad && p.Table() != nil && slices.Contains(p.Table().OneLength(), c.Name):
			all = append(all, Column{Field: c.Field, Kind: c.Kind, Pad: true})
			continue
		// Without padding, a list of uint8 is returned as bytes, as docs/formats/columns.md says.
		case isMissingPad && isByteList:
			r.Warn(fmt.Sprintf("column %q contains lists of uint8, which are returned as bytes; "+
				"to get a tensor, pass pad={%q: 0}", c.Name, c.Name))
			c.Kind = "binary"
		// Naming the column in Pad would truncate it.
		case isMissingPad && p.Table() != nil && p.Table().Traits().FixedLists[c.Name] > 0:
			all = append(all, Column{Field: c.Field, Kind: c.Kind, Pad: true})
			continue
		case isMissingPad:
			return nil, missingPadError(c.Name)
		case r.Fill[c.Name] != nil && (c.Kind == "string" || c.Kind == "binary"):
			return nil, fmt.Errorf("the fill value for text column %q must be a string, but got a number; "+
				"for example, pass fill={%q: \"\"}", c.Name, c.Name)
		}
		all = append(all, Column{Field: c.Field, Kind: c.Kind, Pad: value != nil})
	}
	for name := range r.Pad {
		if !slices.ContainsFunc(all, func(c Column) bool { return c.Name == name }) {
			return nil, fmt.Errorf("column %q is specified in pad, but is not one of the loaded columns", name)
		}
	}
	return all, nil
}

// missingPadError returns the error for a variable-length column that has no entry in Request.Pad.
func missingPadError(column string) error {
	return fmt.Errorf("column %q has a variable-length list type, so its rows cannot be stacked into an array; "+
		"pass pad={%q: 0} to pad them, or pad={%q: None} to concatenate them", column, column, column)
}

// describePaddedColumns is the variant of describeColumns for bucketed or packed datasets, in which variable-length
// numeric columns are always padded.
func (r Request) describePaddedColumns(columns []storage.Column) (all []Column, err error) {
	for name, value := range r.Pad {
		if value == nil {
			return nil, fmt.Errorf("the pad value for column %q cannot be None because bucketed and packed rows are always "+
				"padded; specify a number", name)
		}
	}
	for _, c := range columns {
		all = append(all, Column{Field: c.Field, Kind: c.Kind, Pad: c.Ragged() && (c.Kind == "number" || c.Kind == "bool")})
	}
	return all, nil
}

// indexOnlyData is a dataset without columns. Its batches contain only sample indices.
type indexOnlyData struct {
	rows  int
	alloc batch.Allocator
}

func (d indexOnlyData) Len() int { return d.rows }

func (d indexOnlyData) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	layout, err := batch.NewLayout(nil, len(step.Samples))
	if err != nil {
		return nil, err
	}
	return batch.New(step, layout, d.alloc)
}
