package job

import (
	"errors"
	"slices"
	"strings"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestRun(t *testing.T) {
	failure := errors.New("failure")
	for name, c := range map[string]struct {
		finishedAfter string // the step after which another process completes the output
		fails         string
		last          bool
		steps         string
		complete      bool
		err           error
	}{
		"last":                     {last: true, steps: "work join clean", complete: true},
		"others are missing":       {steps: "work join"},
		"finished before":          {finishedAfter: "start", steps: "clean", complete: true},
		"work fails":               {fails: "work", steps: "work", err: failure},
		"join fails":               {fails: "join", last: true, steps: "work join", err: failure},
		"overtaken during work":    {fails: "work", finishedAfter: "work", steps: "work clean", complete: true},
		"overtaken during join":    {fails: "join", finishedAfter: "join", steps: "work join clean", complete: true},
		"the shares were removed":  {finishedAfter: "work", steps: "work join clean", complete: true},
		"the output is of another": {fails: "finished", finishedAfter: "start", err: failure},
	} {
		steps := []string{"start"}
		result := func(step string) error {
			if step == c.fails {
				return failure
			}
			return nil
		}
		run := func(step string) error {
			steps = append(steps, step)
			return result(step)
		}
		complete, err := Run(Steps{
			Finished: func() (bool, error) { return slices.Contains(steps, c.finishedAfter), result("finished") },
			Work:     func() error { return run("work") },
			Join:     func() (bool, error) { return c.last, run("join") },
			Clean:    func() error { return run("clean") },
		})
		if got := strings.Join(steps[1:], " "); got != c.steps || complete != c.complete || err != c.err {
			t.Errorf("%s: got %t, %v after the steps %q; want %t, %v after %q", name, complete, err, got, c.complete, c.err, c.steps)
		}
	}
}

func TestFingerprintChanges(t *testing.T) {
	type facts = map[string]string
	now := Fingerprint{facts{"seed": "1", "rows": "5"}, facts{"the code": "abc"}}
	for want, stored := range map[string]Fingerprint{
		"":                         {now.Plan, nil},
		"the code has changed":     {now.Plan, facts{"the code": "abd"}},
		"seed changed from 2 to 1": {facts{"seed": "2", "rows": "5"}, facts{"the code": "abd"}},
		"fill changed from 0 to unset; rows changed from unset to 5": {facts{"seed": "1", "fill": "0"}, now.Checks},
	} {
		if got := strings.Join(now.Changes(stored, "unset"), "; "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
