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

// overview describes a job to the driver, which is the process that starts its parts.
type overview struct {
	Finished bool `json:"finished"`
	Parts    int  `json:"parts"` // 0 if there is no job
	Version  int  `json:"version"`
	job.Fingerprint
	Progress map[int]partOverview `json:"progress"` // of the parts that have begun

	dir string // the directory or URL that has the rows
}

type partOverview struct {
	progress
	Probe json.RawMessage `json:"probe,omitempty"`
}

// overviewOf returns an overview of the job for out.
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

// describe copies the job's plan from a state, unless the overview has it already.
func (o *overview) describe(s state) {
	if o.Parts == 0 {
		o.Parts, o.Fingerprint, o.Version = s.Parts, withoutSecrets(s.Fingerprint), s.Version
		o.Progress = map[int]partOverview{}
	}
}

func (o *overview) add(part int, s state) {
	o.describe(s)
	s.Used = cmp.Or(s.Used, s.Rows) // earlier releases didn't store it
	o.Progress[part] = partOverview{s.progress, s.Probe}
}

func (o overview) dropProbes() {
	for i, part := range o.Progress {
		o.Progress[i] = partOverview{progress: part.progress}
	}
}

// Check fails if out can't be written, or has files. With again, a finished job is no error.
// Check leaves no files behind.
func Check(ctx context.Context, out string, again bool) error {
	finished, err := Job{}.outputJob(out, caller{}).Target().Check(ctx)
	if err == nil && finished && !again {
		return output.Occupied(out)
	}
	return err
}

// Version returns the version of the job for out. If there is no job, it returns the version that new jobs get.
func Version(ctx context.Context, out string) (int, error) {
	o, err := overviewOf(ctx, out, Job{}.outputJob(out, caller{}).Target())
	return cmp.Or(o.Version, typedVersion), err
}

// Watch answers each line of its input with an overview of the job, as a line of JSON. If the input
// line has "probes", the overview includes the probes of the parts.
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

// Begin prepares out for the Driven parts of the Job in the first line of its input. With Resume,
// an earlier job must be the same. Otherwise Begin discards that first.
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

// Join makes the output of a job whose parts are Driven and done. It answers with an overview.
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
