package upload

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/storage/columns/histogram"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
)

// Part describes the progress of a part.
type Part struct {
	Rows   int
	Done   bool
	Note   json.RawMessage // the note passed to the last Add, or to Done
	Plan   json.RawMessage // the Config.Plan of the attempt that stored Note
	Shards []Shard
}

// Shard describes an uploaded shard.
type Shard struct {
	Table string
	Rows  int
	Note  json.RawMessage // the note passed to Add

	stored *storedShard
}

// storedShard contains the metadata of an uploaded shard that is needed to write the manifest and the sequence length
// file.
type storedShard struct {
	Table string `json:"table,omitempty"`
	manifest.Shard
	Version int                         `json:"version,omitempty"` // the manifest version; 0 means version 1
	Schema  []batch.Field               `json:"schema"`
	Lengths map[string]histogram.Counts `json:"lengths,omitempty"`
	Classes string                      `json:"classes,omitempty"` // the digest of the shard's class file, if it has one

	classFile []byte // that file, until Attempt.storeClassFile has been called
}

// record is an entry in a part's append-only log. It either adds a shard or marks the part as done.
type record struct {
	Token string `json:"token"`
	// After is the Token of the previous record. A mismatch means that a stale attempt appended a record after the
	// output was deleted and restarted.
	After string `json:"after,omitempty"`
	// Step is the record's position in the part. It equals number unless an attempt has restarted the part. In that
	// case it is lower, and the record supersedes all earlier records from that step onward.
	Step  int             `json:"step"`
	Plan  plan            `json:"plan"`
	Shard *storedShard    `json:"shard,omitempty"` // nil if the record marks the part as done
	Rows  int             `json:"rows"`            // the part's cumulative row count
	Note  json.RawMessage `json:"note,omitempty"`

	number int // the sequence number in the record's object name
}

// isEquivalent reports whether r and other add identical shards, or both mark the part as done. Their Note fields are
// ignored. In a single-part upload, the plans must also be equal, because a restart may change the plan.
func (r record) isEquivalent(other record) bool {
	if r.Plan.Parts == 1 && !bytes.Equal(r.Plan.Plan, other.Plan.Plan) {
		return false
	}
	s, t := r.Shard, other.Shard
	if s == nil || t == nil {
		return s == t
	}
	return s.Table == t.Table && sameContent(s.Shard, t.Shard)
}

func sameContent(s, t manifest.Shard) bool {
	return s.Rows == t.Rows && s.Bytes == t.Bytes && s.CRC32C == t.CRC32C
}

// progress returns the state of the part as of r. The Shards field is not set.
func (r record) progress() Part {
	return Part{Rows: r.Rows, Done: r.Token != "" && r.Shard == nil, Note: r.Note, Plan: r.Plan.Plan}
}

func isDone(steps []record) bool { return len(steps) > 0 && steps[len(steps)-1].Shard == nil }

func partFromSteps(steps []record) (p Part) {
	for _, r := range steps {
		p.Rows, p.Done, p.Note, p.Plan = r.Rows, r.Shard == nil, r.Note, r.Plan.Plan
		if r.Shard != nil {
			p.Shards = append(p.Shards, Shard{r.Shard.Table, r.Shard.Rows, r.Note, r.Shard})
		}
	}
	return p
}

// partLog is the state of one part of an upload, built by replaying its log records.
type partLog struct {
	count     int      // the number of records applied
	lastToken string   // the Token of the last record
	steps     []record // the records that have not been superseded by a restart
}

// apply validates r and appends it to the log, discarding any steps that it supersedes.
func (l *partLog) apply(r record) error {
	switch {
	case r.After != l.lastToken || r.Step < 0 || r.Step > len(l.steps) || isDone(l.steps[:r.Step]):
		return fmt.Errorf("the upload's saved progress is corrupt: the record for step %d is out of order", r.Step)
	case r.Shard != nil && manifest.ParseToken(r.Shard.Name) == "":
		return fmt.Errorf("the upload's progress record has an invalid shard name %q", r.Shard.Name)
	}
	r.number = l.count
	l.steps = append(l.steps[:r.Step], r)
	l.lastToken = r.Token
	l.count++
	return nil
}

// readLog reads and replays the first count log records of part.
func (o output) readLog(ctx context.Context, part, count int) (partLog, error) {
	logs, err := o.readLogs(ctx, map[int]int{part: count})
	return logs[part], err
}

// readLogs reads and replays the logs of several parts. counts maps each part to the number of records to read.
func (o output) readLogs(ctx context.Context, counts map[int]int) (map[int]partLog, error) {
	type recordID struct{ part, number int }
	var ids []recordID
	for part, count := range counts {
		for number := range min(count, 2*manifest.MaxPartShards) {
			ids = append(ids, recordID{part, number})
		}
	}
	records := make([]record, len(ids))
	err := parallel.For(ctx, len(ids), parallel.Requests, func(ctx context.Context, i int) error {
		name := recordName(ids[i].part, ids[i].number)
		err := o.getJSON(ctx, name, &records[i])
		if errors.Is(err, fs.ErrNotExist) {
			return o.corruptError(name, errors.New("the upload's progress file is missing from object storage"))
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	logs := map[int]partLog{}
	for i, at := range ids {
		l := logs[at.part]
		if err := l.apply(records[i]); err != nil {
			return nil, o.corruptError(recordName(at.part, at.number), err)
		}
		logs[at.part] = l
	}
	return logs, nil
}

// Parts returns all parts with their shards, or nil if one isn't done. Call it after Done.
func (a *Attempt) Parts() ([]Part, error) {
	if err := a.wait(); err != nil || !isDone(a.steps) {
		return nil, err
	}
	if a.cfg.Parts == 1 {
		return []Part{partFromSteps(a.steps)}, nil
	}
	found, err := a.out.list(a.ctx, manifest.UploadDir)
	if err != nil || len(found.records) < a.cfg.Parts {
		return nil, err
	}
	parts, err := new(Watcher).readProgress(a.ctx, a.out, found, a.cfg.Parts)
	if err != nil {
		return nil, err
	}
	for _, p := range parts {
		if !p.Done {
			return nil, nil
		}
	}
	logs, err := a.out.readLogs(a.ctx, found.records)
	if err != nil {
		return nil, err
	}
	for i := range parts {
		steps := logs[i].steps
		if !isDone(steps) { // Clean has removed the part's final record
			return nil, nil
		}
		if err := a.checkCompatible(&steps[0].Plan); err != nil || a.isObsolete(steps[0]) {
			return nil, err
		}
		parts[i] = partFromSteps(steps)
	}
	return parts, nil
}
