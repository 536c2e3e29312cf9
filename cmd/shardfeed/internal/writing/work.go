package writing

import (
	"encoding/json"
	"fmt"

	"github.com/shardfeed/shardfeed/internal/encoding/stablejson"
	"github.com/shardfeed/shardfeed/internal/storage/write/output"
	"github.com/shardfeed/shardfeed/internal/storage/write/upload"
)

// receiptName is the name of the file that marks an output as finished. It contains the final state of every part.
const receiptName = ".written"

// outputJob converts j to an output.Job that writes to out. For a resumable job, the settings of j are stored as the
// job's Plan, and are checked against those of any earlier attempt.
func (j Job) outputJob(session *upload.Session, out string, c pythonConn) output.Job {
	o := output.Job{Out: out, Suffix: ".writing", Receipt: receiptName, Waiting: c.reportWaiting}
	o.Session = session
	o.Part, o.Parts, o.Resume, o.Announced, o.Temporary = j.Part, j.Parts, j.Resume, j.Driven, j.isTemporary
	if j.isTemporary {
		return o
	}
	dir := o.Target().Name()
	settings := j.newState()
	settings.IsAdopted = j.IsAdopted
	o.IsObsolete, o.KeepsEmptyPart = isObsolete, j.IsAdopted
	o.Plan, _ = stablejson.Marshal(settings) // marshaling numbers and strings cannot fail
	o.Agree = func(plan json.RawMessage) error {
		var stored state
		if err := unmarshalSaved(dir, plan, &stored); err != nil {
			return err
		}
		return j.checkCompatible(stored, dir)
	}
	return o
}

// progressRecord is the metadata saved with each committed shard and with each part of a job. Its totals are
// cumulative for the part, except that the record of a shard in a local directory counts only that shard's rows.
type progressRecord struct {
	totals
	Probe json.RawMessage `json:"probe,omitempty"`
}

// unmarshalSaved unmarshals the saved JSON in text into v, and leaves v unchanged if text is empty. dir is used only
// in the error message.
func unmarshalSaved(dir string, text []byte, v any) error {
	if len(text) == 0 {
		return nil
	}
	if err := json.Unmarshal(text, v); err != nil {
		return fmt.Errorf("the saved write progress in %s is corrupt: %w; remove that path to start again", dir, err)
	}
	return nil
}

// decodePartState decodes the saved progress of p, and returns its state and totals. The job-wide settings are copied
// from initial.
func decodePartState(initial state, p output.Part) (state, totals, error) {
	var n progressRecord
	err := unmarshalSaved(p.Name, p.Note, &n)
	initial.Probe, initial.Tables = n.Probe, len(p.Segments)
	initial.progress = progress{Rows: n.Rows, Used: n.Used, Done: p.Done}
	return initial, n.totals, err
}

// tableCommitter commits finished tables to the output in order, so that a resumed write can keep them.
type tableCommitter struct {
	output.Attempt
	dir           string // the directory or URL of the unfinished output
	isObjectStore bool
	numTables     int    // number of tables committed so far
	committed     totals // cumulative totals of the committed tables; maintained only for object stores
}

// commit adds the finished table in dir to the output, along with its totals and probe (a fingerprint of the
// transform's output). It may run concurrently with part.saveState, except for the final save.
func (w *tableCommitter) commit(dir string, t totals, probe json.RawMessage) error {
	if dir != w.Dir(w.numTables) { // a resumed write would mistake this table for the missing one
		return fmt.Errorf("%s: cannot commit shard %s because writing the previous shard failed", w.dir, dir)
	}
	if w.isObjectStore {
		w.committed.addCounts(t)
		w.committed.Keys = t.Keys
		t = w.committed
	}
	text, err := stablejson.Marshal(progressRecord{t, probe})
	if err != nil {
		return err
	}
	if err := w.Add(w.numTables, "", text); err != nil {
		return err
	}
	w.numTables++
	return nil
}
