package writing

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
	"github.com/shardfeed/shardfeed/internal/files/job"
	"github.com/shardfeed/shardfeed/internal/storage/write/output"
	"github.com/shardfeed/shardfeed/internal/storage/write/typed"
	"github.com/shardfeed/shardfeed/internal/storage/write/upload"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
)

// Job holds the settings for writing one part of a dataset. A part is one process's share of the rows.
type Job struct {
	Part, Parts int
	First       int  // index of the part's first source row, for error messages
	Resume      bool // whether to resume an unfinished part, instead of starting it again
	Driven      bool // whether a coordinating process calls Join; if so, this part ignores the others
	job.Fingerprint

	// EarlierPlan, if not nil, is the Plan that the job's earlier format version would have stored for this write.
	EarlierPlan map[string]string
	// IsAdopted is true if the caller was not asked to write this part, but found it orphaned: see migrate.go.
	IsAdopted bool

	rowsPerShard int
	isTemporary  bool // if true, the write cannot be resumed, and a failure leaves no files behind

	savesPartialShards bool // whether the rows of an unfinished shard are saved for resuming; false for object stores
}

// status is the message that tells Python how much of a part (one process's share of a write) is already stored.
type status struct {
	progress
	// Probes contains saved fingerprints of the transform's output, first for this part and then for other parts.
	// Python uses them to verify that the transform still produces the same rows.
	Probes []json.RawMessage `json:"probes,omitempty"`
	Dir    string            `json:"dir"` // the directory or URL where the rows are stored
	// GiveUp is the path of a marker file. To abandon the write, Python creates this file before closing the input,
	// and Go then deletes the partial output. If GiveUp is empty, Python instead restarts the part and sends no rows.
	GiveUp string `json:"give_up,omitempty"`
}

// InputError is an error caused by the user's rows or options. Python raises it as ValueError.
type InputError struct{ error }

func inputErrorf(format string, args ...any) error { return InputError{fmt.Errorf(format, args...)} }

// ErrOvertaken indicates that another process is writing the same part, and committed its rows first. The caller can
// resume from the rows that the other process has stored.
var ErrOvertaken = errors.New("another process is writing the same rows")

// Write reads the rows of one part from input and writes them to out, a directory or URL. The output is complete once
// all parts are done.
//
// The first line of input is a JSON object. If it has a "job" key, the write is resumable, and Write sends a status
// as described in the package comment; otherwise, it sends none. Write also sends a line before it joins several
// parts, and while it waits for another process. Python must acknowledge each with a line.
//
// Unless the part is already done, its rows follow as blocks. Blocks that the input refers to by ID are looked up in
// blocks, which may be nil.
func Write(ctx context.Context, session *upload.Session, out string, rowsPerShard int, input io.Reader, responses io.Writer, blocks *BlockStore) error {
	p := &part{pythonConn: newPythonConn(input, responses), session: session, out: out, blocks: blocks}
	var request struct {
		Job *Job
		// Schema is an empty Arrow stream that carries the source's schema, if Python reads the source itself.
		Schema []byte
	}
	err := readJSONLine(p.in, &request)
	if err != nil {
		return err
	}
	if request.Schema != nil {
		if p.declared, err = typed.DeclaredByArrow(request.Schema); err != nil {
			return InputError{err}
		}
	}
	p.Job = Job{Parts: 1, isTemporary: true}
	if request.Job != nil {
		p.Job = *request.Job
		p.Fingerprint = redactSecrets(p.Fingerprint)
	}
	p.rowsPerShard = rowsPerShard
	w := output.Writer{Write: func(a output.Attempt, recorded output.Part) error { return p.write(ctx, a, recorded) }}
	_, err = p.run(ctx, w, !p.Driven)
	if err == nil && p.isIncomplete {
		return fmt.Errorf("the write to %s stopped before storing all of its rows: %w", out, ErrOvertaken)
	}
	return err
}

// run writes this part of the job using w.Write. If shouldJoin is true and all parts are done, it also combines them
// into the final dataset. It reports whether that dataset is complete.
func (p *part) run(ctx context.Context, w output.Writer, shouldJoin bool) (complete bool, err error) {
	j := p.outputJob(p.session, p.out, p.pythonConn)
	p.committer = tableCommitter{dir: j.Target().Name(), isObjectStore: upload.IsURL(p.out)}
	p.savesPartialShards = !p.committer.isObjectStore && !p.isTemporary
	if !p.Driven && !p.isTemporary {
		j.Compare = p.loadPeerProbe
	}
	if shouldJoin {
		w.Join = func(a output.Attempt, parts []output.Part) ([]byte, error) { return p.join(ctx, a, parts) }
	}
	w.Accept, w.GivesUp = p.verifyFinishedOutput, p.shouldDiscard
	complete, err = j.Run(ctx, w)
	if errors.Is(err, upload.ErrOvertaken) && !p.isTemporary { // the part can resume
		err = fmt.Errorf("cannot write to %s: %w; let that process finish, "+
			"or take over from it by calling write() again with resume=True",
			p.out, ErrOvertaken)
	}
	return complete, err
}

// shouldDiscard reports whether the partial output should be deleted after err, because the write will not be
// resumed. Truncated input alone is no reason to delete it, because Python may have been killed.
func (p *part) shouldDiscard(err error) bool {
	if _, missing := os.Stat(p.abandonPath); missing == nil { // in doubt, keep the output
		return true
	}
	begun := p.isIncomplete || p.state.Done
	return err != nil && begun && !p.Resume && !errors.Is(err, errIncomplete) && !errors.Is(err, upload.ErrOvertaken)
}

// part writes one part of a job, that is, one process's share of the output rows.
type part struct {
	Job
	pythonConn
	session       *upload.Session
	out           string
	committer     tableCommitter
	hasSentStatus bool            // whether a status message has been sent to Python
	isIncomplete  bool            // true from the start of receiving rows until all are stored
	abandonPath   string          // marker file that Python creates to abandon the write
	peerProbe     json.RawMessage // another part's fingerprint of the transform's output, or nil
	state         state
	saves         saveTimer // for saveState
	hasSavedProbe bool      // whether this process has saved a fingerprint of the transform's output
	total         totals    // counts and column types of all rows written to the part
	blocks        *BlockStore
	declared      []coltype.Type // the source's schema, if Python reads the source itself
	current       openTable      // the shard being written
}

// pythonConn is the connection to the Python process that supplies the rows.
type pythonConn struct {
	in        *bufio.Reader
	responses *json.Encoder
}

func newPythonConn(input io.Reader, responses io.Writer) pythonConn {
	return pythonConn{bufio.NewReaderSize(input, 1<<20), json.NewEncoder(responses)}
}

// errIncomplete indicates that the input ended early, because Python failed or was killed.
var errIncomplete = errors.New("the input is incomplete because the Python process stopped sending data")

// readJSONLine reads one line and unmarshals it as JSON into v.
func readJSONLine(in *bufio.Reader, v any) error {
	line, err := in.ReadBytes('\n')
	if err != nil {
		return fmt.Errorf("%w: %w", errIncomplete, err)
	}
	return json.Unmarshal(line, v)
}

// sendAndWait sends message to Python as a line of JSON, and waits for an acknowledgment.
func (c pythonConn) sendAndWait(message any) error {
	if err := c.responses.Encode(message); err != nil {
		return err
	}
	return readJSONLine(c.in, new(struct{}))
}

// reportWaiting tells Python that the write is blocked by another process, as described by reason. It returns an
// error if Python has stopped waiting.
func (c pythonConn) reportWaiting(reason error) error {
	return c.sendAndWait(map[string]string{"waiting": reason.Error()})
}

// sendStatus sends s to Python, and waits until Python has verified it. It does nothing if the write is not
// resumable.
func (p *part) sendStatus(s status) error {
	if p.isTemporary { // there are no stored rows to verify
		return nil
	}
	p.hasSentStatus = true
	return p.sendAndWait(s)
}

// verifyFinishedOutput checks that a finished output was written with the same settings as this job. receipt is the
// completion record stored in the output. Unless a status was already sent, it then tells Python that the write is
// done.
func (p *part) verifyFinishedOutput(receipt []byte) error {
	states, err := parseReceipt(p.out, receipt)
	if err != nil {
		return err
	}
	var s state
	if len(states) > 0 {
		s = states[min(p.Part, len(states)-1)]
	}
	err = p.checkCompatible(s, p.out)
	if err == nil && !p.hasSentStatus {
		err = p.sendStatus(status{progress: progress{Rows: s.Rows, Done: true}, Probes: []json.RawMessage{s.Probe}, Dir: p.out})
	}
	return err
}

// loadPeerProbe parses text, the progress record of another part of the job, and stores its probe (a fingerprint of
// the transform's output) in p.peerProbe. It reports whether the record contained a probe.
func (p *part) loadPeerProbe(text json.RawMessage) (bool, error) {
	var n progressRecord
	err := unmarshalSaved(p.committer.dir, text, &n)
	p.peerProbe = n.Probe
	return p.peerProbe != nil, err
}

// write restores the progress saved by earlier attempts and reports it to Python. It then receives and stores the
// remaining rows.
func (p *part) write(ctx context.Context, a output.Attempt, recorded output.Part) (err error) {
	defer p.current.suspend()
	p.committer.Attempt = a
	if p.committer.isObjectStore {
		p.abandonPath = filepath.Join(filepath.Dir(a.Dir(0)), "given-up")
	}
	if err := p.restore(ctx, recorded); err != nil {
		return err
	}
	// Python resends all output of a partially stored source row
	stored := progress{Rows: p.total.Rows - p.total.Begun, Used: p.total.Used}
	if p.state.Done {
		stored = progress{Rows: p.state.Rows, Done: true}
	}
	err = p.sendStatus(status{stored, []json.RawMessage{p.state.Probe, p.peerProbe}, p.committer.dir, p.abandonPath})
	if err != nil || stored.Done {
		return err
	}
	p.isIncomplete = true
	p.saves.began = time.Now()
	if err := p.receiveBlocks(ctx); err != nil {
		return err
	}
	p.state.Done = true
	err = p.saveState()
	// saveState writes the part's record, and then syncs its directory. In between, another process may see the record,
	// join the output and remove the directory. output.Job.Run ignores the error only if it finds this job's output.
	isRecordWritten := err == nil || errors.Is(err, atomicdir.ErrRemovedBeforeSync)
	p.isIncomplete = !isRecordWritten
	return err
}
