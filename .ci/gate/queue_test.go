package main

import (
	"strings"
	"sync"
	"testing"
)

func TestQueueRunsSerialAndParallelPhasesInOrder(t *testing.T) {
	const workers = 5
	var mu sync.Mutex
	var order []string
	running, peak := 0, map[string]int{}
	var allStarted sync.WaitGroup
	allStarted.Add(workers)
	noted := func(kind, name string, phase phase) step {
		return step{name: name, phase: phase, runner: func(*job) error {
			mu.Lock()
			order = append(order, kind)
			running++
			peak[kind] = max(peak[kind], running)
			mu.Unlock()
			if phase == phaseParallel {
				allStarted.Done()
				allStarted.Wait() // returns only if the steps run at the same time
			}
			mu.Lock()
			defer mu.Unlock()
			running--
			return nil
		}}
	}
	steps := []step{noted("last", "y", phaseSerialLast), noted("last", "z", phaseSerialLast)}
	for _, name := range strings.Fields("a b c d e") {
		steps = append(steps, noted("shared", name, phaseParallel))
	}
	steps = append(steps, noted("first", "f", phaseSerialFirst))
	newTestRepo(t, nil).checkRun(true, "", func(g *gate) { g.runQueue(steps, workers) })

	if got, want := strings.Join(order, " "), "first shared shared shared shared shared last last"; got != want {
		t.Errorf("the steps started in the order %q, want %q", got, want)
	}
	if peak["first"] != 1 || peak["shared"] != workers || peak["last"] != 1 {
		t.Errorf("the most steps at a time were %v, want %d shared ones, and 1 otherwise", peak, workers)
	}
}

func TestAllPythonTestDirsRunInParallelOn64Cores(t *testing.T) {
	t.Chdir("../..")
	if workers, folders := maxParallelSteps(64), len(pythonTestDirs()); workers < folders {
		t.Errorf("64 cores run %d steps at a time, but Python has %d folders", workers, folders)
	}
}
