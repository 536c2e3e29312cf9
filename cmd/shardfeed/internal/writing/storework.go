package writing

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"github.com/shardfeed/shardfeed/shards/upload"
)

// storeWork is the work in an object store. Only a few tables are on the local disk at a time.
// There are no locks: of two attempts at a part, the faster one records each shard.
type storeWork struct {
	*Job
	ctx     context.Context
	store   *store
	attempt *upload.Attempt
	kept    tally         // of the part's tables in the store
	begun   bool          // whether this attempt has been sent rows
	stored  []upload.Part // to join
}

func (w *storeWork) name() string { return w.store.url }

func (w *storeWork) written() ([]state, error) {
	finished, err := w.attempt.Finished()
	if err != nil {
		return nil, w.explain(err)
	}
	if !finished {
		return nil, fs.ErrNotExist
	}
	return w.store.written(w.ctx)
}

func (w *storeWork) take(_ context.Context, p *part) (err error) {
	p.state, w.kept, err = stateOf(w.name(), w.newState(), w.attempt.Part())
	return err
}

func (w *storeWork) otherProbe() (json.RawMessage, error) {
	text, err := w.attempt.OtherNote()
	if err != nil {
		return nil, err
	}
	var n note
	err = decode(w.name(), text, &n)
	return n.Probe, err
}

func (w *storeWork) begin(_ context.Context, p *part) error {
	p.all = w.kept
	p.giveUp = w.giveUpFile()
	return nil
}

func (w *storeWork) giveUpFile() string { return filepath.Join(w.attempt.Dir(), "given-up") }

func (w *storeWork) tableDir(table int) string {
	return filepath.Join(w.attempt.Dir(), strconv.Itoa(table))
}

func (w *storeWork) keep(dir string, t tally, probe json.RawMessage) error {
	w.kept.count(t)
	w.kept.Columns = t.Columns
	text, err := json.Marshal(note{w.kept, probe})
	if err != nil {
		return err
	}
	table := dir + "." + tableName // Add removes it, so that no directory stays for each shard
	if err := os.Rename(filepath.Join(dir, tableName), table); err != nil {
		return err
	}
	if err := os.Remove(dir); err != nil {
		return err
	}
	return w.explain(w.attempt.Add("", table, text))
}

func (w *storeWork) save(s state) error {
	if !s.Done {
		return nil
	}
	w.kept.Used = s.Used // the last rows of the source may have been dropped
	text, err := json.Marshal(note{w.kept, s.Probe})
	if err != nil {
		return err
	}
	return w.explain(w.attempt.Done(text))
}

// explain turns upload's ErrOvertaken into ours, if the part can resume.
func (w *storeWork) explain(err error) error {
	if errors.Is(err, upload.ErrOvertaken) && !w.temporary {
		return fmt.Errorf("%s: %w: wait until it ends, or write again with resume=True", w.name(), ErrOvertaken)
	}
	return err
}

func (w *storeWork) release(p *part, _ error) { w.begun = p.interrupted || p.state.Done }

func (w *storeWork) parts() (parts []donePart, err error) {
	w.stored, err = w.attempt.Parts()
	if err != nil {
		return nil, err
	}
	for _, p := range w.stored {
		d := donePart{name: w.name()}
		d.state, _, err = stateOf(w.name(), w.newState(), p)
		if err != nil {
			return nil, err
		}
		for _, s := range p.Shards {
			var n struct{ Columns []column }
			if err := decode(w.name(), s.Note, &n); err != nil {
				return nil, err
			}
			d.tables = append(d.tables, n.Columns)
		}
		parts = append(parts, d)
	}
	return parts, nil
}

func (w *storeWork) rewrite(part, table int, write func(from, to string) error) error {
	return w.explain(w.attempt.Rewrite(&w.stored[part].Shards[table], write))
}

func (w *storeWork) join(written []byte) error {
	hidden := map[string][]byte{}
	if written != nil {
		hidden[writtenName] = written
	}
	if err := w.attempt.Join(w.stored, hidden); err != nil || w.temporary {
		return w.explain(err)
	}
	states, err := w.store.written(w.ctx) // another write may have been faster
	if err != nil || len(states) == 0 {
		return cmp.Or(err, error(occupied(w.name())))
	}
	return w.check(states[0], w.name())
}

func (w *storeWork) clean() error {
	finished, err := w.attempt.Finished()
	if err != nil {
		return err
	}
	if !finished {
		return upload.Discard(w.ctx, w.name())
	}
	return w.attempt.Clean()
}

// close keeps the recorded shards after a kill, which only ends the input, and for a resume.
func (w *storeWork) close(err error) {
	failed := err != nil && w.begun && !w.Resume && !errors.Is(err, errIncomplete) && !errors.Is(err, ErrOvertaken)
	if failed || exists(w.giveUpFile()) {
		_ = w.attempt.Abort() // the next write takes what is left
		return
	}
	_ = w.attempt.Close() // as above
}
