package writing

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"

	"github.com/shardfeed/shardfeed/shards/upload"
)

// store is an output in an object store. Package upload keeps its plan, which is the state of a
// part without rows, and a note with each shard and with the end of each part.
type store struct {
	url     string
	watcher upload.Watcher
}

// note has the totals of a part so far. Its columns are those of the last shard.
type note struct {
	tally
	Probe json.RawMessage `json:"probe,omitempty"`
}

// decode reads JSON that was stored at url. It leaves v as it is if there is none.
func decode(url string, text []byte, v any) error {
	if len(text) == 0 {
		return nil
	}
	if err := json.Unmarshal(text, v); err != nil {
		return fmt.Errorf("%s has damaged records of a write: remove it to start again: %w", url, err)
	}
	return nil
}

// stateOf returns the state and the totals of a stored part. blank has the job.
func stateOf(url string, blank state, p upload.Part) (state, tally, error) {
	var n note
	err := decode(url, p.Note, &n)
	blank.Probe, blank.Tables = n.Probe, len(p.Shards)
	blank.progress = progress{Rows: n.Rows, Used: n.Used, Done: p.Done}
	return blank, n.tally, err
}

// written returns the states of the finished job. The error is fs.ErrNotExist if the output isn't
// finished, and occupied if something else has finished it.
func (s *store) written(ctx context.Context) (states []state, err error) {
	if _, err := upload.ReadFile(ctx, s.url, "index.json"); err != nil {
		return nil, err
	}
	text, err := upload.ReadFile(ctx, s.url, writtenName)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, occupied(s.url)
	}
	if err != nil {
		return nil, err
	}
	err = decode(s.url, text, &states)
	return states, err
}

func (s *store) check(ctx context.Context, again bool) error {
	finished, err := upload.Check(ctx, s.url, upload.Config{})
	if err != nil || !finished {
		return err
	}
	if !again {
		return occupied(s.url)
	}
	_, err = s.written(ctx)
	return err
}

func (s *store) look(ctx context.Context) (overview, error) {
	plan, parts, err := s.watcher.Status(ctx)
	if err != nil {
		return overview{}, err
	}
	states, err := s.written(ctx) // last, since a join removes the records after it has written these
	if !errors.Is(err, fs.ErrNotExist) {
		return finishedOverview(s.url, states), err
	}
	o := overview{dir: s.url}
	if parts == nil {
		return o, nil
	}
	blank := state{Parts: len(parts)}
	if err := decode(s.url, plan, &blank); err != nil {
		return o, err
	}
	o.describe(blank)
	for i, p := range parts {
		if p.Note == nil {
			continue
		}
		part, _, err := stateOf(s.url, blank, p)
		if err != nil {
			return o, err
		}
		o.add(i, part)
	}
	return o, nil
}

func (s *store) announce(ctx context.Context, j Job) error {
	cfg, err := s.config(j)
	if err != nil {
		return err
	}
	return upload.Announce(ctx, s.url, cfg)
}

func (s *store) discard(ctx context.Context, _ caller) error { return upload.Discard(ctx, s.url) }

func (s *store) open(ctx context.Context, j *Job) (work, error) {
	cfg, err := s.config(*j)
	if err != nil {
		return nil, err
	}
	attempt, err := upload.Begin(ctx, s.url, cfg)
	if errors.Is(err, fs.ErrExist) && !j.temporary { // if it has another number of parts, say so as for a folder
		if o, other := s.look(ctx); other == nil && o.Parts > 0 {
			err = cmp.Or(j.check(o.job(), s.url), err)
		}
	}
	if err != nil {
		return nil, err
	}
	return &storeWork{Job: j, ctx: ctx, store: s, attempt: attempt}, nil
}

func (s *store) config(j Job) (upload.Config, error) {
	if j.temporary {
		return upload.Config{Temporary: true}, nil
	}
	agree := func(plan json.RawMessage) error {
		var stored state
		if err := decode(s.url, plan, &stored); err != nil {
			return err
		}
		return j.check(stored, s.url)
	}
	plan, err := json.Marshal(j.newState())
	return upload.Config{Part: j.Part, Parts: j.Parts, Plan: plan, Agree: agree, Resume: j.Resume, Announced: j.Driven}, err
}
