package writing

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"

	"github.com/shardfeed/shardfeed/internal/files/job"
	"github.com/shardfeed/shardfeed/internal/storage/write/output"
	"github.com/shardfeed/shardfeed/internal/storage/write/upload"
)

// jobSummary reports the settings and progress of a write job to the Python process that coordinates it.
type jobSummary struct {
	Finished bool `json:"finished"`
	Parts    int  `json:"parts"` // number of parts that the job is split into; 0 if there is no job
	job.Fingerprint
	Progress map[int]partSummary `json:"progress"` // keyed by part index; omits parts that have not started, or are obsolete
	Earlier  EarlierJob          `json:"earlier"`

	dir    string          // the directory or URL where the rows are stored
	first  state           // the settings that Parts and Fingerprint were taken from
	latest job.Fingerprint // the fingerprint of the parts in Progress
}

type partSummary struct {
	progress
	Probe json.RawMessage `json:"probe,omitempty"`
}

// loadJobSummary reads the stored settings and progress of the job that writes to out. If there is no such job, the
// result has Parts == 0.
func loadJobSummary(ctx context.Context, out string, target output.Target) (jobSummary, error) {
	status, err := target.Status(ctx)
	if err != nil {
		return jobSummary{}, err
	}
	if status.Receipt != nil {
		states, err := parseReceipt(out, status.Receipt)
		o := jobSummary{Finished: true, dir: out}
		for i, s := range states {
			o.addPart(i, s)
		}
		return o, err
	}
	o := jobSummary{dir: target.Name()}
	var plan state
	if err := unmarshalSaved(o.dir, status.Plan, &plan); err != nil || status.Plan == nil {
		return o, err
	}
	o.initSettings(plan)
	for i, recorded := range status.Parts {
		var partPlan state
		if err := unmarshalSaved(recorded.Name, recorded.Plan, &partPlan); err != nil {
			return o, err
		}
		o.Earlier.addPart(i, partPlan, recorded.Done)
		if partPlan.isEarlierVersion() {
			continue
		}
		s, _, err := decodePartState(partPlan, recorded)
		if err != nil {
			return o, err
		}
		o.addPart(i, s)
	}
	return o, nil
}

// initSettings copies the job's part count and fingerprint from s, unless they are already set.
func (o *jobSummary) initSettings(s state) {
	if o.Parts == 0 {
		o.Parts, o.Fingerprint, o.first = s.Parts, redactSecrets(s.Fingerprint), s
		o.Earlier.addSettings(s)
		o.Progress = map[int]partSummary{}
	}
}

func (o *jobSummary) addPart(part int, s state) {
	o.initSettings(s)
	o.latest = redactSecrets(s.Fingerprint)
	s.Used = cmp.Or(s.Used, s.Rows) // earlier releases did not store Used
	o.Progress[part] = partSummary{s.progress, s.Probe}
}

func (o jobSummary) dropProbes() {
	for i, part := range o.Progress {
		o.Progress[i] = partSummary{progress: part.progress}
	}
}

// Check returns an error if out is not writable or already contains files. If allowFinished is true, it accepts the
// output of a finished job. Check leaves no files behind.
func Check(ctx context.Context, session *upload.Session, out string, allowFinished bool) error {
	finished, err := Job{}.outputJob(session, out, pythonConn{}).Target().Check(ctx)
	if err == nil && finished && !allowFinished {
		return output.Occupied(out)
	}
	return err
}

// Watch responds to each line of input with a line of JSON that summarizes the job's progress. If the request sets
// "probes", the summary includes each part's probe.
func Watch(ctx context.Context, session *upload.Session, out string, input io.Reader, responses io.Writer) error {
	c := newPythonConn(input, responses)
	target := Job{}.outputJob(session, out, c).Target()
	for {
		var request struct{ Probes bool }
		err := readJSONLine(c.in, &request)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		o, err := loadJobSummary(ctx, out, target)
		if err != nil {
			return err
		}
		if !request.Probes {
			o.dropProbes()
		}
		if err := c.responses.Encode(o); err != nil {
			return err
		}
	}
}

// Begin reads a Job from the first line of input, and prepares out for parts that run with Job.Driven set. If
// Job.Resume is set, any existing job must have the same settings. Otherwise, Begin discards the existing job.
func Begin(ctx context.Context, session *upload.Session, out string, input io.Reader, responses io.Writer) error {
	c := newPythonConn(input, responses)
	var j Job
	if err := readJSONLine(c.in, &j); err != nil {
		return err
	}
	j.Fingerprint = redactSecrets(j.Fingerprint)
	if err := Check(ctx, session, out, j.Resume); err != nil {
		return err
	}
	target := j.outputJob(session, out, c).Target()
	if !j.Resume {
		if err := target.Discard(ctx); err != nil {
			return err
		}
		return target.Announce(ctx)
	}
	o, err := loadJobSummary(ctx, out, target)
	if err == nil && o.Parts > 0 {
		err = j.checkCompatible(o.first, o.dir)
	}
	if err != nil || o.Finished {
		return err
	}
	return target.Announce(ctx)
}

// Discard removes the unfinished job for out, if there is one. While it waits for another
// process, it exchanges lines with Python as Write does.
func Discard(ctx context.Context, session *upload.Session, out string, input io.Reader, responses io.Writer) error {
	return Job{}.outputJob(session, out, newPythonConn(input, responses)).Target().Discard(ctx)
}

// Join combines the finished parts of a job that ran with Job.Driven set into the final dataset. It responds with a
// JSON summary of the job.
func Join(ctx context.Context, session *upload.Session, out string, responses io.Writer) error {
	target := Job{}.outputJob(session, out, pythonConn{}).Target()
	o, err := loadJobSummary(ctx, out, target)
	if err != nil {
		return err
	}
	incomplete := inputErrorf("output %s is incomplete because some parts have not been written; call write() again with resume=True", out)
	if len(o.Progress) == 0 {
		return incomplete
	}
	j := Job{Parts: o.Parts, Resume: true, Driven: true, Fingerprint: o.latest, EarlierPlan: o.Plan}
	p := &part{Job: j, session: session, out: out, hasSentStatus: true}
	complete, err := p.run(ctx, output.Writer{}, true)
	if err != nil {
		return err
	}
	if !complete {
		return incomplete
	}
	o, err = loadJobSummary(ctx, out, target)
	if err != nil {
		return err
	}
	o.dropProbes()
	return json.NewEncoder(responses).Encode(o)
}
