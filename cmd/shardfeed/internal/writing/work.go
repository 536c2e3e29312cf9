package writing

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"

	"github.com/shardfeed/shardfeed/shards/output"
)

// Each table of a part is a segment of package output. Its directory has these files.
const (
	tableName = output.TableName

	// These are of the released version.
	logName = "log" // the batches of the table, until that is full
	oldName = "old" // the rows so far, while they are copied to wider columns
)

// writtenName is the receipt of a finished output. It has the states of all parts.
const writtenName = ".written"

// outputJob returns the job for package output. Its plan is the state of a part without rows.
func (j Job) outputJob(out string, c caller) output.Job {
	o := output.Job{Out: out, Suffix: ".writing", Receipt: writtenName, Waiting: c.waiting}
	o.Part, o.Parts, o.Resume, o.Announced, o.Temporary = j.Part, j.Parts, j.Resume, j.Driven, j.temporary
	if j.temporary {
		return o
	}
	dir := o.Target().Name()
	o.Plan, _ = json.Marshal(j.newState()) // it has only numbers and text
	o.Agree = func(plan json.RawMessage) error {
		var stored state
		if err := decode(dir, plan, &stored); err != nil {
			return err
		}
		return j.check(stored, dir)
	}
	return o
}

// note is recorded with each table and with each part. In a folder, a table's note counts only that
// table's rows. All other notes have the totals of the part so far.
type note struct {
	totals
	Probe json.RawMessage `json:"probe,omitempty"`
}

// decode reads JSON that was stored in dir. It leaves v as it is if there is none.
func decode(dir string, text []byte, v any) error {
	if len(text) == 0 {
		return nil
	}
	if err := json.Unmarshal(text, v); err != nil {
		return fmt.Errorf("the saved write progress in %s is corrupt: %w; remove that path to start again", dir, err)
	}
	return nil
}

// stateOf returns the state and the totals of a recorded part. blank is the state of a part
// without rows, which supplies the job's plan.
func stateOf(blank state, p output.Part) (state, totals, error) {
	var n note
	err := decode(p.Name, p.Note, &n)
	blank.Probe, blank.Tables = n.Probe, len(p.Segments)
	blank.progress = progress{Rows: n.Rows, Used: n.Used, Done: p.Done}
	return blank, n.totals, err
}

// work records the tables of a part.
type work struct {
	output.Attempt
	dir     string // the directory or URL that has the unfinished work
	inStore bool
	tables  int    // the number of recorded tables
	kept    totals // of the recorded tables; only in a store
}

// keep records the finished table in dir. It may run at the same time as part.save, unless the part is done.
func (w *work) keep(dir string, t totals, probe json.RawMessage) error {
	if dir != w.Dir(w.tables) { // a resume would take its rows for those of the missing table
		return fmt.Errorf("%s: cannot commit shard %s because writing the previous shard failed", w.dir, dir)
	}
	if w.inStore {
		w.kept.count(t)
		w.kept.Keys, w.kept.Columns = t.Keys, t.Columns
		t = w.kept
	}
	text, err := json.Marshal(note{t, probe})
	if err != nil {
		return err
	}
	if err := w.Add(w.tables, "", text); err != nil {
		return err
	}
	w.tables++
	return os.RemoveAll(filepath.Join(dir, logName))
}
