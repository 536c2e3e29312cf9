package output

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"

	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/write/upload"
)

// store implements Target for an object store. It delegates to package upload, which stores the job's plan and
// progress records.
type store struct {
	Job
	watcher upload.Watcher
}

func (s *store) Name() string { return s.Out }

// readReceipt reads the receipt file, which identifies the job that wrote a finished output. It returns an Occupied
// error if there is no receipt.
func (s *store) readReceipt(ctx context.Context) ([]byte, error) {
	text, err := upload.ReadFile(ctx, s.Session, s.Out, s.Receipt)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, Occupied(s.Out)
	}
	return text, err
}

func (s *store) Check(ctx context.Context) (bool, error) {
	finished, err := upload.Check(ctx, s.Out, s.Config)
	if err == nil && finished && !s.Temporary {
		_, err = s.readReceipt(ctx)
	}
	return finished, err
}

func (s *store) Status(ctx context.Context) (Status, error) {
	plan, parts, err := s.watcher.Status(ctx)
	if err != nil {
		return Status{}, err
	}
	status := Status{Plan: plan, Parts: map[int]Part{}}
	for i, p := range parts {
		if p.Note != nil {
			status.Parts[i] = s.convertPart(p)
		}
	}
	first := "" // the table whose manifest marks the output as finished
	if len(s.Tables) > 0 {
		first = slices.Min(s.Tables)
	}
	// Read the manifest last, because a join writes it before removing the records.
	index, err := ignoreNotExist(upload.ReadFile(ctx, s.Session, s.Out, path.Join(first, "index.json")))
	if index != nil {
		status.Receipt, err = s.readReceipt(ctx)
	}
	return status, err
}

func (s *store) convertPart(p upload.Part) Part {
	part := Part{Name: s.Out, Done: p.Done, Note: p.Note, Plan: p.Plan}
	for _, shard := range p.Shards {
		part.Segments = append(part.Segments, shard.Note)
	}
	return part
}

func (s *store) Announce(ctx context.Context) error { return upload.Announce(ctx, s.Out, s.Config) }

func (s *store) Discard(ctx context.Context) error { return upload.Discard(ctx, s.Session, s.Out) }

func (s *store) begin(ctx context.Context) (attempt, error) {
	a, err := upload.Begin(ctx, s.Out, s.Config)
	if errors.Is(err, fs.ErrExist) && !s.Temporary { // prefer Agree's error for a plan mismatch, as a directory target does
		if plan, _, _ := s.watcher.Status(ctx); plan != nil {
			err = cmp.Or(s.Agree(plan), err)
		}
	}
	if err != nil {
		return nil, err
	}
	return &storeAttempt{store: s, ctx: ctx, upload: a}, nil
}

// storeAttempt implements Attempt for an object store. It uploads each segment when it is added, so only a few
// segments are on the local disk at a time.
type storeAttempt struct {
	*store
	ctx        context.Context
	upload     *upload.Attempt
	joinInputs []upload.Part
}

func (a *storeAttempt) checkFinished() (bool, []byte, error) {
	finished, err := a.upload.Finished()
	if !finished || a.Temporary {
		return finished, nil, err
	}
	receipt, err := a.readReceipt(a.ctx)
	return err == nil, receipt, err
}

func (a *storeAttempt) writePart(write func(Part) error) error {
	if a.Compare != nil {
		note, err := a.upload.OtherNote()
		if err == nil {
			_, err = a.Compare(note)
		}
		if err != nil {
			return err
		}
	}
	return write(a.convertPart(a.upload.Part()))
}

func (a *storeAttempt) Dir(segment int) string {
	return slashpath.Join(a.upload.Dir(), strconv.Itoa(segment))
}

func (a *storeAttempt) Add(segment int, table string, note json.RawMessage) error {
	moved := a.Dir(segment) + "." + TableName // the upload removes this directory, so nothing accumulates per segment
	if err := disk.Rename(slashpath.Join(a.Dir(segment), TableName), moved); err != nil {
		return err
	}
	if err := os.Remove(a.Dir(segment)); err != nil {
		return err
	}
	return a.upload.Add(table, moved, note)
}

func (a *storeAttempt) Save(json.RawMessage) error { return nil }

func (a *storeAttempt) Done(note json.RawMessage) error { return a.upload.Done(note) }

func (a *storeAttempt) Truncate(int) error { return errors.ErrUnsupported }

func (a *storeAttempt) completedParts() (parts []Part, err error) {
	a.joinInputs, err = a.upload.Parts()
	for _, p := range a.joinInputs {
		parts = append(parts, a.convertPart(p))
	}
	return parts, err
}

func (a *storeAttempt) Rewrite(part, segment int, write func(from, to string) error) error {
	return a.upload.Rewrite(&a.joinInputs[part].Shards[segment], write)
}

func (a *storeAttempt) join(receipt []byte) error {
	if a.Temporary {
		return a.upload.Join(a.joinInputs, nil)
	}
	return a.upload.Join(a.joinInputs, map[string][]byte{a.Receipt: receipt})
}

func (a *storeAttempt) Clean() error {
	finished, err := a.upload.Finished()
	if err != nil {
		return err
	}
	if !finished {
		return a.Discard(a.ctx)
	}
	return a.upload.Clean()
}

func (a *storeAttempt) close(_ error, abort bool) {
	if abort {
		_ = a.upload.Abort() // the next attempt handles any leftovers
		return
	}
	_ = a.upload.Close() // as above
}
