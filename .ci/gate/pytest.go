package main

import (
	"encoding/xml"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
)

// pytestStep returns a step that runs the test files that match a pattern of the shell, all in one process.
// Each file must appear in pytest's report, since a test that ends the process may leave the status 0.
func pytestStep(name, command, pattern string, inputs filter) step {
	runner := func(j *job) error {
		files, err := output("bash", "-c", "LC_ALL=C ls "+pattern)
		if err != nil {
			return err
		}
		junit := strings.TrimSuffix(j.log.Name(), ".log") + ".xml"
		os.Remove(junit)
		err = j.execute(j.command+" --continue-on-collection-errors --rootdir=. --junit-xml="+quote(junit), j.log)
		if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == noTests {
			err = nil
		}
		cases, readErr := readJUnit(junit)
		if readErr != nil {
			return errors.Join(err, readErr)
		}
		var red []string
		for file := range strings.FieldsSeq(files) {
			n, found, failures := summarize(cases, file)
			j.notes.add(n)
			mayBeMissing := strings.Contains(j.command, withoutNightlyTests) && hasWholeNightlyTest(file)
			if failures > 0 || found == 0 && !mayBeMissing {
				red = append(red, file)
			}
		}
		if len(red) > 0 {
			return fmt.Errorf("tests failed or are missing in %s", strings.Join(red, ", "))
		}
		return err
	}
	return step{name: name, command: command + " " + pattern, inputs: inputs, verbose: true, runner: runner}
}

// hasWholeNightlyTest reports whether nightly.txt postpones all variants of a test in a file. That may be its only test.
func hasWholeNightlyTest(file string) bool {
	prefix := strings.TrimPrefix(file, pythonTests) + "::"
	for line := range strings.Lines(readLog(pythonTests + "nightly.txt")) {
		if strings.HasPrefix(line, prefix) && strings.Contains(line, " covered-by ") {
			return true
		}
	}
	return false
}

// noTests is the exit status of pytest if all files are skipped, as for a missing library.
const noTests = 5

// A testCase is a test in pytest's report, or a file that was skipped or couldn't be imported.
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

// summarize returns what a file has skipped, how many of its tests the report has, and how many have failed.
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
