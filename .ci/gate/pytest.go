package main

import (
	"encoding/xml"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
)

// pytestStep returns a step that runs those test files of Python that aren't green, all in one process.
func pytestStep(name, command string, files []string, sources pythonSources) step {
	runner := func(j *job) error {
		j.machine = j.gate.machine()
		var stale []string
		records := map[string]record{}
		for _, file := range files {
			records[file] = j.record(file, sources.inputs(file))
			if kept, ok := records[file].load(); ok {
				j.notes.add(kept)
				continue
			}
			records[file].remove()
			stale = append(stale, file)
		}
		if green := len(files) - len(stale); green > 0 {
			fmt.Fprintf(j.log, "skipped %d of %d files, since they were green with the same inputs\n", green, len(files))
		}
		if len(stale) == 0 {
			return nil
		}

		junit := strings.TrimSuffix(j.log.Name(), ".log") + ".xml"
		os.Remove(junit)
		arguments := " --continue-on-collection-errors --rootdir=. --junit-xml=" + quote(junit)
		for _, file := range stale {
			arguments += " " + quote(file)
		}
		err := j.execute(command+arguments, j.log)
		status := 0
		if exit, ok := errors.AsType[*exec.ExitError](err); ok {
			status = exit.ExitCode()
		} else if err != nil {
			return err
		}
		if status != 0 && status != testsFailed && status != noTests {
			return err // pytest didn't run to its end
		}
		cases, readErr := readJUnit(junit)
		if readErr != nil {
			return errors.Join(err, readErr)
		}

		var red []string
		green := map[string]notes{}
		for _, file := range stale {
			n, ok := summarize(cases, file)
			j.notes.add(n)
			if ok {
				green[file] = n
			} else {
				red = append(red, file)
			}
		}
		if status == testsFailed && len(red) == 0 {
			return err // no file is known to be at fault, so none is known to be green
		}
		for file, n := range green {
			records[file].save(n)
		}
		if len(red) > 0 {
			return fmt.Errorf("tests failed or are missing in %s", strings.Join(red, ", "))
		}
		return nil
	}
	return step{name: name, command: command, verbose: true, runner: runner}
}

// Exit statuses of pytest.
const (
	testsFailed = 1
	noTests     = 5 // as when all files are skipped for a missing library
)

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

// summarize returns what a file has skipped, and whether it has tests of which none has failed.
func summarize(cases []testCase, file string) (n notes, ok bool) {
	prefix := strings.ReplaceAll(strings.TrimSuffix(file, ".py"), "/", ".") + "."
	found, failures := 0, 0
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
	return n, found > 0 && failures == 0
}
