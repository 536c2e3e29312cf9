package upload

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"sync"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
)

// Watcher follows the progress of an output. It writes nothing.
type Watcher struct {
	URL     string
	Session *Session // if nil, the first call of Status sets it

	cache sync.Map // maps a part number to its cachedProgress
	once  sync.Once
}

// cachedProgress caches the progress read from a part's most recent log record.
type cachedProgress struct {
	version string // the record's object name and ETag
	part    Part
}

// Status returns the plan and the parts of an unfinished output, without their Shards. parts is nil
// if none has begun, and after Clean. Status reads the last record of each part that has changed.
func (w *Watcher) Status(ctx context.Context) (planned json.RawMessage, parts []Part, err error) {
	out, err := parseOutput(w.URL)
	if err != nil {
		return nil, nil, err
	}
	w.once.Do(func() {
		if w.Session == nil {
			w.Session = NewSession(nil)
		}
	})
	ctx = w.Session.sourceContext(ctx)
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
		return nil, nil, out.corruptError(planName, fmt.Errorf("invalid number of parts (%d) in the upload's saved settings: "+
			"must be between 1 and %d", stored.Parts, manifest.MaxParts))
	}
	if stored.Parts == 1 && found.records[0] > 0 { // a restart may have changed the plan
		var last record
		err := out.getJSON(ctx, recordName(0, found.records[0]-1), &last)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, nil, err
		}
		return last.Plan.Plan, []Part{last.progress()}, nil
	}
	parts, err = w.readProgress(ctx, out, found, stored.Parts)
	return stored.Plan, parts, err
}

// readProgress returns the progress of each part, taken from its most recent log record in found. Records that are
// unchanged since the previous call are not downloaded again.
func (w *Watcher) readProgress(ctx context.Context, out output, found *listing, numParts int) ([]Part, error) {
	all := make([]Part, numParts)
	err := parallel.For(ctx, numParts, parallel.Requests, func(ctx context.Context, part int) error {
		if found.records[part] == 0 {
			return nil
		}
		name := recordName(part, found.records[part]-1)
		version := name + " " + found.files[name].Tag
		if last, ok := w.cache.Load(part); ok && last.(cachedProgress).version == version {
			all[part] = last.(cachedProgress).part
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
		w.cache.Store(part, cachedProgress{version, all[part]})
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
	if errors.Is(err, fs.ErrNotExist) || a.isObsolete(r) { // Clean has removed it, or its rows will be replaced
		return nil, nil
	}
	return r.Note, err
}
