package main

import (
	"os"
	"strings"
	"testing"
)

func TestEveryPartRunsHereAndInTheWorkflow(t *testing.T) {
	var names []string
	for _, each := range parts {
		names = append(names, each.name)
		if each.lane >= lanes {
			t.Errorf("%s is in lane %d of %d", each.name, each.lane, lanes)
		}
		if chosen, err := chooseParts(each.name); err != nil || len(chosen) != 1 || chosen[0].name != each.name {
			t.Errorf(".ci/run %s: %v, %v", each.name, chosen, err)
		}
	}
	if chosen, err := chooseParts(""); err != nil || len(chosen) != len(parts) {
		t.Errorf(".ci/run: %v, %v", chosen, err)
	}
	if _, err := chooseParts("pyton"); err == nil {
		t.Error("a misspelled part is accepted")
	}
	workflow, err := os.ReadFile("../../.github/workflows/ci.yml")
	if want := "part: [" + strings.Join(names, ", ") + "]"; err != nil || !strings.Contains(string(workflow), want) {
		t.Errorf("ci.yml lacks %q: %v", want, err)
	}
}

func TestTheGateNoticesWhatNoPartHasRun(t *testing.T) {
	p := &plan{gate: &gate{notesOf: map[string]notes{}}, hasPython: true}
	p.notes.skip("TestLong", "it needs SHARDFEED_TEST_LONG=1")
	p.notes.skip("TestGPU", "no driver")
	if got := strings.Join(p.leftOut(), " "); got != "TestLong python-top" {
		t.Errorf("left out: %q", got)
	}
	p.notes.Ran = []string{"TestLong"}
	p.notesOf["python-top"] = notes{}
	if got := p.leftOut(); got != nil {
		t.Errorf("left out: %q", got)
	}
}
