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

	"github.com/shardfeed/shardfeed/internal/files/job"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
	"github.com/shardfeed/shardfeed/shards/output"
	"github.com/shardfeed/shardfeed/shards/typed"
	"github.com/shardfeed/shardfeed/shards/upload"
)

// Job describes one part of a write.
type Job struct {
	Version     int // see [Version]
	Part, Parts int
	First       int  // the part's first row in the source, for errors
	Resume      bool // whether to resume an unfinished part, instead of starting it again
	Driven      bool // whether a driver calls Join; the part then ignores the other parts
	job.Fingerprint

	// These are for the released version. Classes has the class names of columns that no transform has seen.
	// SourceClasses has those of the source's columns, to which column.ClassesOf refers.
	Classes, SourceClasses map[string][]string

	rowsPerShard int
	temporary    bool // whether the write can't be resumed, so that a failure leaves nothing

	// These depend on the kind of output.
	logs bool // whether the rows of an unfinished table are kept

	// These are only set for the released version.
	arrow    bool // whether the input is in Arrow's IPC format, instead of rowBatches
	oneTable bool // whether all shards go into one table, which can't be resumed
}

// status describes the progress of a part.
type status struct {
	progress
	// Probes has the last header.Probe of this part, and then of other parts. With them, Python
	// checks that its code still gives the same rows.
	Probes []json.RawMessage `json:"probes,omitempty"`
	Dir    string            `json:"dir"` // the directory or URL that has the rows
	// GiveUp is the name of a file. If Python won't resume, it creates that file before it ends the input, and
	// Go then removes the part's work. If GiveUp is "", Python instead starts the part again, and sends no rows.
	GiveUp string `json:"give_up,omitempty"`
}

// Refusal is an error in the user's rows or options.
type Refusal struct{ error }

func refuse(format string, args ...any) error { return Refusal{fmt.Errorf(format, args...)} }

// ErrOvertaken says that another attempt at the same part was faster. The part can resume from
// what that one has stored.
var ErrOvertaken = errors.New("another process is writing the same rows")

// Write writes its input to out, a directory or a URL, which is complete when the last part is done.
//
// The first line of the input is a JSON object. If it has a "job", the write can be resumed, and Write sends
// a status as the package comment describes. It sends more lines before it joins several parts, and while it
// waits for another process. Python must answer each with a line. Without a "job", it sends no status.
//
// Unless the part is done, its rows follow as blocks. held has those that are only named there, and may be nil.
func Write(ctx context.Context, out string, rowsPerShard int, input io.Reader, answers io.Writer, held *Held) error {
	p := &part{caller: newCaller(input, answers), out: out, held: held}
	var request struct {
		Job *Job
		// Schema is an Arrow stream without rows, with the columns of a source that Python reads.
		Schema []byte
		Arrow  bool // see Job.arrow
	}
	err := readLine(p.in, &request)
	if err != nil {
		return err
	}
	if request.Schema != nil {
		if p.declared, err = typed.DeclaredByArrow(request.Schema); err != nil {
			return Refusal{err}
		}
	}
	p.Job = Job{Version: typedVersion, Parts: 1, temporary: true}
	if request.Job != nil {
		p.Job = *request.Job
		p.Fingerprint = withoutSecrets(p.Fingerprint)
	}
	p.rowsPerShard, p.arrow = rowsPerShard, request.Arrow
	w := output.Writer{Write: func(a output.Attempt, recorded output.Part) error { return p.write(ctx, a, recorded) }}
	_, err = p.run(ctx, w, !p.Driven)
	if err == nil && p.interrupted {
		return fmt.Errorf("the write to %s stopped before storing all of its rows: %w", out, ErrOvertaken)
	}
	return err
}

// run runs the part with w.Write, and reports whether the output is complete.
func (p *part) run(ctx context.Context, w output.Writer, joins bool) (complete bool, err error) {
	j := p.outputJob(p.out, p.caller)
	p.work = work{dir: j.Target().Name(), inStore: upload.IsURL(p.out)}
	p.logs = !p.work.inStore && !p.temporary
	p.oneTable = !p.work.inStore && p.arrow
	if !p.Driven && !p.temporary {
		j.Compare = p.takeProbe
	}
	if joins {
		w.Join = func(a output.Attempt, parts []output.Part) ([]byte, error) { return p.join(ctx, a, parts) }
	}
	w.Accept, w.GivesUp = p.accept, p.givesUp
	complete, err = j.Run(ctx, w)
	if errors.Is(err, upload.ErrOvertaken) && !p.temporary { // the part can resume
		err = fmt.Errorf("cannot write to %s: %w; let that process finish, "+
			"or take over from it by calling write() again with resume=True",
			p.out, ErrOvertaken)
	}
	return complete, err
}

// givesUp reports whether nobody will resume after err, so that the work can be removed. An incomplete
// input doesn't mean that: Python may have been killed.
func (p *part) givesUp(err error) bool {
	if _, missing := os.Stat(p.giveUp); missing == nil {
		return true
	}
	begun := p.interrupted || p.state.Done
	return err != nil && begun && !p.Resume && !errors.Is(err, errIncomplete) && !errors.Is(err, upload.ErrOvertaken)
}

// part is the state of a running Job.
type part struct {
	Job
	caller
	out         string
	work        work
	offered     bool            // whether Python has got a status
	interrupted bool            // whether Python has sent rows, and not all were stored
	giveUp      string          // see status.GiveUp
	other       json.RawMessage // the probe of another part, or nil
	state       state
	saved       time.Time // when the state was last saved
	probed      bool      // whether this process has saved a probe
	all         totals    // of all rows of the part
	held        *Held
	declared    []coltype.Type // by the source that Python reads
	next        openTable      // takes the next rows
	open        table          // does so in the released version
}

// caller is the Python process on the other side of the pipes.
type caller struct {
	in      *bufio.Reader
	answers *json.Encoder
}

func newCaller(input io.Reader, answers io.Writer) caller {
	return caller{bufio.NewReaderSize(input, 1<<20), json.NewEncoder(answers)}
}

// errIncomplete says that Python has failed, or was killed.
var errIncomplete = errors.New("the input is incomplete because the Python process stopped sending data")

// readLine reads a line of JSON.
func readLine(in *bufio.Reader, v any) error {
	line, err := in.ReadBytes('\n')
	if err != nil {
		return fmt.Errorf("%w: %w", errIncomplete, err)
	}
	return json.Unmarshal(line, v)
}

// confirm sends a line, and waits until Python answers with one.
func (c caller) confirm(line any) error {
	if err := c.answers.Encode(line); err != nil {
		return err
	}
	return readLine(c.in, new(struct{}))
}

// waiting tells Python which other process this one waits for. It fails if Python has given up.
func (c caller) waiting(why error) error {
	return c.confirm(map[string]string{"waiting": why.Error()})
}

// offer sends a status to Python, and waits until Python has checked it.
func (p *part) offer(s status) error {
	if p.temporary { // it has no stored rows to check
		return nil
	}
	p.offered = true
	return p.confirm(s)
}

// accept checks the receipt of a finished output, and sends Python a status, unless it has one already.
func (p *part) accept(receipt []byte) error {
	var states []state
	if err := decode(p.out, receipt, &states); err != nil {
		return err
	}
	var s state
	if len(states) > 0 {
		s = states[min(p.Part, len(states)-1)]
	}
	err := p.check(s, p.out)
	if err == nil && !p.offered {
		err = p.offer(status{progress: progress{Rows: s.Rows, Done: true}, Probes: []json.RawMessage{s.Probe}, Dir: p.out})
	}
	return err
}

// takeProbe keeps the probe in the note of another part, and reports whether there is one.
func (p *part) takeProbe(text json.RawMessage) (bool, error) {
	var n note
	err := decode(p.work.dir, text, &n)
	p.other = n.Probe
	return p.other != nil, err
}

// write restores what earlier attempts have stored, and receives the rest of the part.
func (p *part) write(ctx context.Context, a output.Attempt, recorded output.Part) (err error) {
	defer p.open.abort()
	defer p.next.suspend()
	p.work.Attempt = a
	if p.work.inStore {
		p.giveUp = filepath.Join(filepath.Dir(a.Dir(0)), "given-up")
	}
	if err := p.restore(ctx, recorded); err != nil {
		return err
	}
	stored := progress{Rows: p.all.Rows - p.all.Begun, Used: p.all.Used} // Python sends the begun rows again
	if p.state.Done {
		stored = progress{Rows: p.state.Rows, Done: true}
	}
	err = p.offer(status{stored, []json.RawMessage{p.state.Probe, p.other}, p.work.dir, p.giveUp})
	if err != nil || stored.Done {
		return err
	}
	p.interrupted = true
	p.saved = time.Now()
	switch {
	case !p.isReleased():
		err = p.receiveBlocks(ctx)
	case p.arrow:
		err = p.receiveArrow(ctx)
	default:
		err = p.receiveBatches(ctx)
	}
	if err != nil {
		return err
	}
	p.state.Done = true
	err = p.save()
	p.interrupted = err != nil
	return err
}
