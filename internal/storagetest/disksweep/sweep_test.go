// Package disksweep tests that failing disks and power cuts cause no silent fault. It runs tiny workloads under
// package faildisk, once for each of their file operations.
//
// The long tests try a sample of the operations, and in most workloads every sync, with EIO and with one model of a power
// cut each. The nightly tests try all operations, errors and models. To repeat one workload, select its subtest:
//
//	SHARDFEED_TEST_LONG=1 SHARDFEED_TEST_NIGHTLY=1 go test ./internal/storagetest/disksweep -run 'TestFileErrors/^convert$'
package disksweep

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/faildisk"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// If one operation fails, a workload must give its usual result and messages, or report the cause. If it succeeds, its
// result must survive a power cut. Either way, it must give its usual result when it is run again.
func TestFileErrors(t *testing.T) {
	long.Test(t)
	errnos := long.PickNightly(t, []syscall.Errno{syscall.EIO, syscall.EACCES, syscall.ENOSPC}, []syscall.Errno{syscall.EIO})
	forEachWorkload(t, workloads(t), func(t *testing.T, m *machine) {
		trials := 0
		for _, errno := range errnos {
			for _, op := range m.chooseOps(t, func(op faildisk.Op) bool { return canFailWith(op, errno) }) {
				if problem := m.tryError(op, errno); problem != "" {
					t.Errorf("%v in %+v: %s", errno, op, problem)
				}
				trials++
			}
		}
		t.Logf("%d trials", trials)
	})
}

// canFailWith reports whether a real file system may return errno for op.
func canFailWith(op faildisk.Op, errno syscall.Errno) bool {
	return errno != syscall.ENOSPC || op.Changes() || op.Name == "close"
}

// tryError runs the workload with one failing operation, and returns what was wrong with the outcome, or "".
func (m *machine) tryError(op faildisk.Op, errno syscall.Errno) (problem string) {
	m.reset()
	report := m.run(m.command, faildisk.Plan{At: op, Errno: errno, Loss: faildisk.LoseAll, Volatile: []string{"out"}})
	if !report.Reached { // threads may race to create a directory
		return ""
	}
	if report.ExitCode > 1 || strings.Contains(report.Stderr, "goroutine ") {
		return fmt.Sprintf("the program has crashed with status %d: %s", report.ExitCode, report.Stderr)
	}
	got := m.finish(report)
	isExplained := strings.Contains(strings.ToLower(report.Stdout+report.Stderr), errno.Error())
	isExempt := errno == syscall.EACCES && m.isOutside(op.Path) // users often may not read the directories around a dataset
	switch {
	case isExempt:
	case got != m.want && !isExplained:
		return fmt.Sprintf("the outcome differs, and no message gives the cause:\n got %+v\nwant %+v", got, m.want)
	case report.ExitCode == 0 && m.writes && got.result != m.want.result:
		return fmt.Sprintf("the program has succeeded with another result:\n got %+v\nwant %+v", got, m.want)
	case op.Name == "fsync" && isInOutput(op) && !isExplained:
		return "the failed sync was not reported"
	}
	if isUsual := got == m.want && !strings.HasPrefix(op.Path, "cache"); isUsual {
		return ""
	}
	return m.tryAgain()
}

func isInOutput(op faildisk.Op) bool { return op.Path == "." || strings.HasPrefix(op.Path, "out") }

// If the power fails before any change to the disk, the workload must give its usual result when it is run again. If
// it fails after the workload has succeeded, the result must be there.
func TestPowerCuts(t *testing.T) {
	long.Test(t)
	allLosses := []faildisk.Loss{faildisk.LoseAll, faildisk.LoseData, faildisk.ZeroData}
	losses := long.PickNightly(t, allLosses, allLosses[:1])
	var changing []workload
	for _, w := range workloads(t) {
		if w.writes || w.testsCache {
			changing = append(changing, w)
		}
	}
	forEachWorkload(t, changing, func(t *testing.T, m *machine) {
		volatile, trials := m.changingDirs(), len(allLosses)
		for _, loss := range allLosses {
			m.reset()
			report := m.run(m.command, faildisk.Plan{Loss: loss, Volatile: volatile})
			m.isRebooted = true
			if got := m.finish(report); got != m.want {
				t.Errorf("losing %s after success:\n got %+v\nwant %+v", loss, got, m.want)
			} else if problem := m.tryAgain(); problem != "" {
				t.Errorf("losing %s after success: %s", loss, problem)
			}
		}
		for i, op := range m.chooseOps(t, faildisk.Op.Changes) {
			modelsForOp := losses
			if len(losses) == 1 && i%2 == 1 { // take turns, since a model without names hides the loss of data
				modelsForOp = allLosses[1+i/2%2:][:1]
			}
			for _, loss := range modelsForOp {
				m.reset()
				report := m.run(m.command, faildisk.Plan{At: op, Loss: loss, Volatile: volatile})
				m.isRebooted, m.printedBeforeCut = true, report.Stdout
				if problem := m.tryAgain(); problem != "" {
					t.Errorf("losing %s before %+v: %s", loss, op, problem)
				}
				trials++
			}
		}
		t.Logf("%d trials", trials)
	})
}

// tryAgain runs the workload without a fault on what an earlier run has left. It returns what was wrong, or "".
func (m *machine) tryAgain() (problem string) {
	got := m.finish(m.run(m.command, faildisk.Plan{}))
	mayRefuse := m.writes && got.result == m.want.result // a finished output is not replaced
	if got.result != m.want.result || got.exitCode != m.want.exitCode && !mayRefuse {
		return fmt.Sprintf("the next run does not recover:\n got %+v\nwant %+v", got, m.want)
	}
	if lacksWarning := !m.writes && !strings.Contains(got.messages, m.want.messages); lacksWarning {
		return fmt.Sprintf("the next run lacks a message:\n got %s\nwant %s", got.messages, m.want.messages)
	}
	return ""
}
