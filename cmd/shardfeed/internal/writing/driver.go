package writing

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"

	"github.com/shardfeed/shardfeed/internal/files/job"
	"github.com/shardfeed/shardfeed/shards/output"
)

// jobSummary reports the settings and progress of a write job to the Python process that coordinates it.
type overview struct {
	Finished bool `json:"finished"`
	Parts    int  `json:"parts"` // number of parts that the job is split into; 0 if there is no job
	Version  int  `json:"version"`
	job.Fingerprint
	Progress map[int]partOverview `json:"progress"` // keyed by part index; omits parts that have not started

	dir string // the directory or URL where the rows are stored
}

type partOverview struct {
	progress
	Probe json.RawMessage `json:"probe,omitempty"`
}

// loadJobSummary reads the stored settings and progress of the job that writes to out. If there is no such job, the
// result has Parts == 0.
func overviewOf(ctx context.Context, out string, target output.Target) (overview, error) {
	status, err := target.Status(ctx)
	if err != nil {
		return overview{}, err
	}
	if status.Receipt != nil {
		var states []state
		err := decode(out, status.Receipt, &states)
		o := overview{Finished: true, dir: out}
		for i, s := range states {
			o.add(i, s)
		}
		return o, err
	}
	o := overview{dir: target.Name()}
	var plan state
	if err := decode(o.dir, status.Plan, &plan); err != nil || status.Plan == nil {
		return o, err
	}
	o.describe(plan)
	for i, recorded := range status.Parts {
		s, _, err := stateOf(plan, recorded)
		if err != nil {
			return o, err
		}
		o.add(i, s)
	}
	return o, nil
}

// initSettings copies the job's part count, fingerprint and version from s, unless they are already set.
func (o *overview) describe(s state) {
	if o.Parts == 0 {
		o.Parts, o.Fingerprint, o.Version = s.Parts, withoutSecrets(s.Fingerprint), s.Version
		o.Progress = map[int]partOverview{}
	}
}

func (o *overview) add(part int, s state) {
	o.describe(s)
	s.Used = cmp.Or(s.Used, s.Rows) // earlier releases did not store Used
	o.Progress[part] = partOverview{s.progress, s.Probe}
}

func (o overview) dropProbes() {
	for i, part := range o.Progress {
		o.Progress[i] = partOverview{progress: part.progress}
	}
}

// Check returns an error if out is not writable or already contains files. If allowFinished is true, it accepts the
// output of a finished job. Check leaves no files behind.
func Check(ctx context.Context, out string, again bool) error {
	finished, err := Job{}.outputJob(out, caller{}).Target().Check(ctx)
	if err == nil && finished && !again {
		return output.Occupied(out)
	}
	return err
}

// Version returns the format version of the job that writes to out, or the version for new jobs if there is none.
func Version(ctx context.Context, out string) (int, error) {
	o, err := overviewOf(ctx, out, Job{}.outputJob(out, caller{}).Target())
	return cmp.Or(o.Version, typedVersion), err
}

// Watch responds to each line of input with a line of JSON that summarizes the job's progress. If the request sets
// "probes", the summary includes each part's probe.
func Watch(ctx context.Context, out string, input io.Reader, answers io.Writer) error {
	c := newCaller(input, answers)
	target := Job{}.outputJob(out, c).Target()
	for {
		var request struct{ Probes bool }
		err := readLine(c.in, &request)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		o, err := overviewOf(ctx, out, target)
		if err != nil {
			return err
		}
		if !request.Probes {
			o.dropProbes()
		}
		if err := c.answers.Encode(o); err != nil {
			return err
		}
	}
}

// Begin reads a Job from the first line of input, and prepares out for parts that run with Job.Driven set. If
// Job.Resume is set, any existing job must have the same settings. Otherwise, Begin discards the existing job.
func Begin(ctx context.Context, out string, input io.Reader, answers io.Writer) error {
	c := newCaller(input, answers)
	var j Job
	if err := readLine(c.in, &j); err != nil {
		return err
	}
	j.Fingerprint = withoutSecrets(j.Fingerprint)
	if err := Check(ctx, out, j.Resume); err != nil {
		return err
	}
	target := j.outputJob(out, c).Target()
	if !j.Resume {
		if err := target.Discard(ctx); err != nil {
			return err
		}
		return target.Announce(ctx)
	}
	o, err := overviewOf(ctx, out, target)
	if err == nil && o.Parts > 0 {
		err = j.check(state{Version: o.Version, Parts: o.Parts, Fingerprint: o.Fingerprint}, o.dir)
	}
	if err != nil || o.Finished {
		return err
	}
	return target.Announce(ctx)
}

// Discard removes the unfinished job for out, if there is one. While it waits for another
// process, it exchanges lines with Python as Write does.
func Discard(ctx context.Context, out string, input io.Reader, answers io.Writer) error {
	return Job{}.outputJob(out, newCaller(input, answers)).Target().Discard(ctx)
}

// Join combines the finished parts of a job that ran with Job.Driven set into the final dataset. It responds with a
// JSON summary of the job.
func Join(ctx context.Context, out string, answers io.Writer) error {
	target := Job{}.outputJob(out, caller{}).Target()
	o, err := overviewOf(ctx, out, target)
	if err != nil {
		return err
	}
	incomplete := refuse("output %s is incomplete because some parts have not been written; call write() again with resume=True", out)
	if o.Parts == 0 {
		return incomplete
	}
	p := &part{Job: Job{Version: o.Version, Parts: o.Parts, Resume: true, Driven: true, Fingerprint: o.Fingerprint}, out: out, offered: true}
	complete, err := p.run(ctx, output.Writer{}, true)
	if err != nil {
		return err
	}
	if !complete {
		return incomplete
	}
	o, err = overviewOf(ctx, out, target)
	if err != nil {
		return err
	}
	o.dropProbes()
	return json.NewEncoder(answers).Encode(o)
}
