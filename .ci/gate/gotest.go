package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
)

const module = "github.com/shardfeed/shardfeed"

// A goPackage describes a package of the main module, as reported by go list.
type goPackage struct {
	ImportPath                         string
	Imports, TestImports, XTestImports []string
}

// listPackages returns the packages of the main module, including those that don't compile.
func listPackages() (packages []goPackage, err error) {
	text, err := commandOutput("go", "list", "-e", "-json=ImportPath,Imports,TestImports,XTestImports", "./...")
	if err != nil {
		return nil, err
	}
	for decoder := json.NewDecoder(strings.NewReader(text)); decoder.More(); {
		var p goPackage
		if err := decoder.Decode(&p); err != nil {
			return nil, err
		}
		packages = append(packages, p)
	}
	return packages, nil
}

// packageDir converts an import path to a relative directory that go test accepts, such as ./loader.
func packageDir(importPath string) string {
	return "." + strings.TrimPrefix(importPath, module)
}

// startsSubprocesses reports whether the package's tests import os/exec, and so may start subprocesses.
func (p goPackage) startsSubprocesses() bool {
	return slices.Contains(p.TestImports, "os/exec") || slices.Contains(p.XTestImports, "os/exec")
}

// goInputs returns a filter for the files that can affect the tests of the packages matched by patterns, a
// space-separated list. The filter accepts every file except Python tests and the tests of other Go packages.
func goInputs(patterns string) filter {
	return func(file string) bool {
		if !strings.HasSuffix(file, "_test.go") {
			return !isPythonTest(file)
		}
		for pattern := range strings.FieldsSeq(patterns) {
			root, isRecursive := strings.CutSuffix(pattern, "/...")
			root = path.Clean(root)
			if path.Dir(file) == root {
				return true
			}
			isUnderRoot := root == "." || strings.HasPrefix(file, root+"/")
			if isRecursive && isUnderRoot {
				return true
			}
		}
		return false
	}
}

// uncachedGoTest returns a step that runs a go test command with Go's test cache disabled, because that cache would
// miss changes to the GPU simulator or to files outside the tested module. The result of the step as a whole is still
// cached, based on inputs.
func uncachedGoTest(name, command string, inputs filter) step {
	return step{name: name, command: command, inputs: inputs, verbose: true, runner: func(j *job) error {
		_, err := j.goTest(command + " -count=1")
		return err
	}}
}

// cachedGoTest returns a step that tests the main module's packages that match patterns, using Go's test cache to
// skip unchanged packages.
//
// Go's cache tracks a test's code, and the environment variables and module files that the test process reads. It
// does not track the machine, the effects of wrapper scripts, or test data read by subprocesses. Its keys always
// include GODEBUG, however, so the step adds a hash of those inputs to GODEBUG. The runtime ignores unknown settings.
//
// A test that starts subprocesses may also build the shardfeed command or run Python. Go's cached result for its
// package is therefore trusted only if the package is recorded as having passed with the current versions of all
// source files. Otherwise the package is tested again.
func cachedGoTest(name, command, patterns string, packages []goPackage) step {
	runner := func(j *job) error {
		testData := j.gate.files.hash(func(file string) bool { return strings.Contains(file, "testdata/") && !isPythonTest(file) })
		salted := fmt.Sprintf("GODEBUG=${GODEBUG:+$GODEBUG,}gate=%.16s %s", hash(j.machineHash, command, testData), command)
		if j.gate.files == nil {
			salted = command + " -count=1"
		}
		results, err := j.goTest(salted + " " + patterns)

		var rerunDirs []string
		records := map[string]record{}
		for _, p := range packages {
			result, tested := results[p.ImportPath]
			if !tested || !p.startsSubprocesses() {
				continue
			}
			inputs := goInputs(packageDir(p.ImportPath))
			rec := j.record(p.ImportPath, func(file string) bool { return inputs(file) && !isDocPage(file) })
			if _, ok := rec.load(); ok && result == cached {
				continue
			}
			rec.remove()
			records[p.ImportPath] = rec
			if result == cached {
				rerunDirs = append(rerunDirs, packageDir(p.ImportPath))
			}
		}
		if len(rerunDirs) > 0 {
			fmt.Fprintln(j.log, "These run again, since Go's cache doesn't know the programs that they start:")
			second, secondErr := j.goTest(command + " -count=1 " + strings.Join(rerunDirs, " "))
			maps.Copy(results, second)
			if err == nil {
				err = secondErr
			}
		}
		for importPath, rec := range records {
			if results[importPath] == passed {
				rec.save(notes{})
			}
		}
		return err
	}
	return step{name: name, command: command + " " + patterns, inputs: allFiles, verbose: true, runner: runner}
}

// A testOutcome is the result of running one package's tests.
type testOutcome int

const (
	failed testOutcome = iota
	passed
	cached
)

// goTest runs command, which must end with a go test invocation, with the -json flag appended. It returns the outcome
// of each package, keyed by import path.
func (j *job) goTest(command string) (map[string]testOutcome, error) {
	events, err := os.Create(strings.TrimSuffix(j.log.Name(), ".log") + ".json")
	if err != nil {
		return nil, err
	}
	defer events.Close()
	runErr := j.execute(command+" -json", events)
	if _, err := events.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	results, err := reportTestEvents(events, j.log, &j.notes)
	return results, errors.Join(runErr, err)
}

// reportTestEvents parses the output of go test -json from events. It writes the package summaries and the output of
// failed or unfinished tests to out, and adds the skipped and executed tests to n. It returns the outcome of each
// package, keyed by import path.
func reportTestEvents(events io.Reader, out io.Writer, n *notes) (map[string]testOutcome, error) {
	results := map[string]testOutcome{}
	running := map[string]string{} // buffered output of each unfinished test
	lines := bufio.NewScanner(events)
	lines.Buffer(nil, 1<<30)
	for lines.Scan() {
		var e struct{ Action, Package, Test, Output string }
		if json.Unmarshal(lines.Bytes(), &e) != nil {
			e.Output = lines.Text() + "\n"
		}
		name := strings.TrimPrefix(e.Package, module+"/") + " " + e.Test
		switch {
		case e.Output == "PASS\n" || strings.HasPrefix(e.Output, "=== ") || strings.Contains(e.Output, "--- SKIP: "):
		case e.Test == "":
			fmt.Fprint(out, e.Output)
			if e.Action == "fail" {
				results[e.Package] = failed
			} else if strings.HasPrefix(e.Output, "ok  \t"+e.Package+"\t(cached)") {
				results[e.Package] = cached
			} else if strings.HasPrefix(e.Output, "ok  \t"+e.Package+"\t") {
				results[e.Package] = passed
			}
		case e.Action == "output":
			running[name] += e.Output
		case e.Action == "skip":
			n.skip(name, strings.Join(strings.Fields(running[name]), " "))
			delete(running, name)
		case e.Action == "fail":
			fmt.Fprint(out, running[name])
			fallthrough
		case e.Action == "pass":
			n.Ran = append(n.Ran, name)
			delete(running, name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(running)) { // tests cut short by a crash or a timeout
		fmt.Fprintf(out, "--- %s did not end\n%s", name, running[name])
	}
	return results, lines.Err()
}
