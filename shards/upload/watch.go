package upload

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"sync"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/shards/internal/manifest"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Watcher follows the progress of an output. It writes nothing.
type Watcher struct {
	URL string

	seen sync.Map // of seen, by part

	once    sync.Once
	session context.Context // of connect, for callers that have none
}

// lastRecord is the last record of a part.
type lastRecord struct {
	version string // its name and tag
	part    Part
}

// Status returns the plan and the parts of an unfinished output, without their Shards. parts is nil
// if none has begun, and after Clean. Status reads the last record of each part that has changed.
func (w *Watcher) Status(ctx context.Context) (planned json.RawMessage, parts []Part, err error) {
	out, err := parseOutput(w.URL)
	if err != nil {
		return nil, nil, err
	}
	ctx = w.connect(ctx)
	found, err := out.list(ctx, manifest.UploadDir)
	if err != nil || !found.has(planName) {
		return nil, nil, err
	}
	var stored plan
	err = out.getJSON(ctx, planName, &stored)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil, nil
	}
	if err != nil {
		return nil, nil, err
	}
	if stored.Parts < 1 || stored.Parts > manifest.MaxParts {
		return nil, nil, out.damaged(planName, fmt.Errorf("invalid number of parts (%d) in the upload's saved settings: "+
			"must be between 1 and %d", stored.Parts, manifest.MaxParts))
	}
	if stored.Parts == 1 && found.records[0] > 0 { // a new start may have replaced the plan
		var last record
		err := out.getJSON(ctx, recordName(0, found.records[0]-1), &last)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, nil, err
		}
		return last.Plan.Plan, []Part{last.progress()}, nil
	}
	parts, err = w.latest(ctx, out, found, stored.Parts)
	return stored.Plan, parts, err
}

// connect lets all calls of Status share a session.
func (w *Watcher) connect(ctx context.Context) context.Context {
	if hasSession(ctx) {
		return connect(ctx)
	}
	w.once.Do(func() { w.session = connect(context.Background()) })
	return source.WithSettingsOf(ctx, w.session)
}

// latest returns what the last record of each part says.
func (w *Watcher) latest(ctx context.Context, out output, found *contents, parts int) ([]Part, error) {
	all := make([]Part, parts)
	err := parallel.For(ctx, parts, parallel.Requests, func(ctx context.Context, part int) error {
		if found.records[part] == 0 {
			return nil
		}
		name := recordName(part, found.records[part]-1)
		version := name + " " + found.files[name].Tag
		if last, ok := w.seen.Load(part); ok && last.(lastRecord).version == version {
			all[part] = last.(lastRecord).part
			return nil
		}
		var r record
		err := out.getJSON(ctx, name, &r)
		if errors.Is(err, fs.ErrNotExist) { // Clean has removed it
			return nil
		}
		if err != nil {
			return err
		}
		all[part] = r.progress()
		w.seen.Store(part, lastRecord{version, all[part]})
		return nil
	})
	return all, err
}

// OtherNote returns the last note of one other part that had records at Begin, or nil. With it, a
// caller can detect mismatches early that the plan does not cover, such as parts that run different code.
func (a *Attempt) OtherNote() (json.RawMessage, error) {
	if a.otherRecord == "" {
		return nil, nil
	}
	var r record
	err := a.out.getJSON(a.ctx, a.otherRecord, &r)
	if errors.Is(err, fs.ErrNotExist) { // Clean has removed it
		return nil, nil
	}
	return r.Note, err
}
