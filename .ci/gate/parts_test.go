package main

import (
	"os"
	"strings"
	"testing"
)

// Each part of the CI suite can be selected by name with .ci/run, and is listed in the GitHub Actions job matrix.
func TestLocalCIPartsMatchGitHubWorkflow(t *testing.T) {
	var names []string
	for _, each := range parts {
		names = append(names, each.name)
		if _, chosen, err := parseArguments([]string{each.name}); err != nil || len(chosen) != 1 || chosen[0].name != each.name {
			t.Errorf(".ci/run %s: %v, %v", each.name, chosen, err)
		}
	}
	if _, chosen, err := parseArguments(nil); err != nil || len(chosen) != len(parts) {
		t.Errorf(".ci/run: %v, %v", chosen, err)
	}
	if mode, chosen, err := parseArguments([]string{"--nightly", "race"}); err != nil || mode != modeNightly || len(chosen) != 1 {
		t.Errorf(".ci/run --nightly race: %q, %v, %v", mode, chosen, err)
	}
	for _, wrong := range []string{"pyton", "--quick go", "go --nightly", "go lint"} {
		if _, _, err := parseArguments(strings.Fields(wrong)); err == nil {
			t.Errorf(".ci/run %s is accepted", wrong)
		}
	}
	workflow, err := os.ReadFile("../../.github/workflows/ci.yml")
	if want := "part: [" + strings.Join(names, ", ") + "]"; err != nil || !strings.Contains(string(workflow), want) {
		t.Errorf("ci.yml lacks %q: %v", want, err)
	}
}

func TestSkippedLongTestsAreReported(t *testing.T) {
	p := &plan{gate: &gate{}}
	check := func(want string) {
		t.Helper()
		if got := strings.Join(p.missedTests(), " "); got != want {
			t.Errorf("with --nightly=%v, these tests are left out: %q, want %q", p.nightlyTests, got, want)
		}
	}
	p.notes.skip("TestLong", "it needs SHARDFEED_TEST_LONG=1")
	p.notes.skip("TestSoak", "it needs SHARDFEED_TEST_NIGHTLY=1")
	p.notes.skip("TestGPU", "no driver")
	check("TestLong")
	p.notes.Ran = []string{"TestLong"}
	check("")
	p.nightlyTests = true
	check("TestSoak")

	p.notes.Ran = append(p.notes.Ran, "TestSoak")
	p.notes.skip("a TestHuge", "it needs -huge")
	p.notes.skip("a TestCorpus", "SHARDFEED_CORPUS is not set")
	check("")
	p.nightlySteps, p.isCI = true, true
	check("a TestHuge")
}

func TestNightlyStepsAreSkippedByDefault(t *testing.T) {
	c := newTestRepo(t, nil)
	c.ci = true
	run := func(all bool) func(*gate) {
		return func(g *gate) {
			p := &plan{gate: g, nightlySteps: all, steps: []step{newTracedStep("always", "true"), newTracedStep("nightly", "true").nightlyOnly()}}
			p.runSteps()
		}
	}
	c.checkContains(c.checkRun(true, "always", run(false)), "the step nightly: it runs nightly")
	c.checkRun(true, "always nightly", run(true))
}
