package main

import (
	"encoding/xml"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
)

// pytestStep returns a step that runs the test files matching a shell pattern in a single pytest process. The step
// fails if a file is missing from pytest's report, because a test could make the process exit early with status 0.
func pytestStep(name, command, pattern string, inputs filter) step {
	runner := func(j *job) error {
		files, err := commandOutput("bash", "-c", "LC_ALL=C ls "+pattern)
		if err != nil {
			return err
		}
		junit := strings.TrimSuffix(j.log.Name(), ".log") + ".xml"
		os.Remove(junit)
		err = j.execute(j.command+" --continue-on-collection-errors --rootdir=. --junit-xml="+shellQuote(junit), j.log)
		if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == exitNoTests {
			err = nil
		}
		cases, readErr := readJUnit(junit)
		if readErr != nil {
			return errors.Join(err, readErr)
		}
		var failedFiles []string
		for file := range strings.FieldsSeq(files) {
			n, found, failures := summarize(cases, file)
			j.notes.add(n)
			mayBeMissing := strings.Contains(j.command, withoutNightlyTests) && hasNightlyOnlyTest(file)
			isUnexpectedlyMissing := found == 0 && !mayBeMissing
			if failures > 0 || isUnexpectedlyMissing {
				failedFiles = append(failedFiles, file)
			}
		}
		if len(failedFiles) > 0 {
			return fmt.Errorf("tests failed or are missing in %s", strings.Join(failedFiles, ", "))
		}
		return err
	}
	return step{name: name, command: command + " " + pattern, inputs: inputs, verbose: true, runner: runner}
}

// hasNightlyOnlyTest reports whether file contains a test whose variants all run only nightly, according to
// nightly.txt. If so, a regular run may execute no tests from that file.
func hasNightlyOnlyTest(file string) bool {
	prefix := strings.TrimPrefix(file, pythonTests) + "::"
	for line := range strings.Lines(readLog(pythonTests + "nightly.txt")) {
		if strings.HasPrefix(line, prefix) && strings.Contains(line, " covered-by ") {
			return true
		}
	}
	return false
}

// exitNoTests is pytest's exit status when every file is skipped, for example because a library is missing.
const exitNoTests = 5

// A testCase is an entry in pytest's JUnit report. It represents either a test, or a file that was skipped or failed
// to import.
type testCase struct {
	Class   string    `xml:"classname,attr"`
	Name    string    `xml:"name,attr"`
	Failure *struct{} `xml:"failure"`
	Error   *struct{} `xml:"error"`
	Skipped *struct {
		Type string `xml:"type,attr"`
		Text string `xml:",chardata"`
	} `xml:"skipped"`
}

func readJUnit(path string) ([]testCase, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var report struct {
		Cases []testCase `xml:"testsuite>testcase"`
	}
	err = xml.Unmarshal(text, &report)
	return report.Cases, err
}

// summarize examines the test cases that belong to file. It returns notes that list the skipped cases, the total
// number of cases, and the number that failed.
func summarize(cases []testCase, file string) (n notes, found, failures int) {
	prefix := strings.ReplaceAll(strings.TrimSuffix(file, ".py"), "/", ".") + "."
	for _, c := range cases {
		if !strings.HasPrefix(strings.TrimPrefix(c.Class+"."+c.Name+".", "."), prefix) {
			continue
		}
		found++
		if c.Failure != nil || c.Error != nil {
			failures++
		}
		if c.Skipped != nil && c.Skipped.Type != "pytest.xfail" {
			test, _, _ := strings.Cut(c.Name, "[")
			n.skip(file+" "+test, c.Skipped.Text)
		}
	}
	return n, found, failures
}
