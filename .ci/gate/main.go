// Gate implements .ci/run, which runs the checks that every change must pass. Each check is a shell command, called a
// step. Gate continues after a step fails, saves each step's log, and finally lists the skipped and the failed
// checks.
//
// A successful step is cached as a record: a file named after a hash of the step's command, the machine, and the
// files that the step may read. Unless the CI environment variable is set, a step with a matching record is not run
// again. The Python tests have one record per directory. The Go tests use Go's test cache for each package.
//
// A part is a group of steps that can run as a separate CI job (see parts.go). queue.go runs steps concurrently, and
// quick.go defines the steps for --quick.
package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

func main() {
	log.SetFlags(0)
	mode, chosen, err := parseArguments(os.Args[1:])
	if err != nil {
		log.Print(err)
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	defer stop()

	cache := filepath.Join(cacheHome(), "shardfeed")
	if err := setEnvironment(isCI(), cache); err != nil {
		log.Fatal(err)
	}
	if !runGate(ctx, mode, chosen, cache) {
		os.Exit(1)
	}
}

// runGate runs the chosen parts, prints a summary, and reports whether they passed.
func runGate(ctx context.Context, mode string, chosen []part, cache string) bool {
	g := &gate{
		ctx:       ctx,
		out:       os.Stdout,
		logDir:    ".ci/logs",
		recordDir: filepath.Join(cache, "green"),
		isCI:      isCI(),
		started:   time.Now(),
	}
	isNightly := mode == modeNightly
	p := &plan{
		gate:         g,
		cacheDir:     cache,
		hasTool:      commandSucceeds,
		nightlySteps: isNightly,
		nightlyTests: isNightly || os.Getenv(nightlyVariable) == "1",
		python:       cmp.Or(os.Getenv("SHARDFEED_PYTHON"), filepath.Join(cache, "python/bin/python")),
	}
	if err := g.open(); err != nil {
		log.Fatal(err)
	}
	if mode == modeQuick {
		p.runQuick()
	} else {
		p.runParts(chosen)
	}
	return g.finish()
}

func isCI() bool { return os.Getenv("CI") != "" }

func cacheHome() string {
	return cmp.Or(os.Getenv("XDG_CACHE_HOME"), filepath.Join(os.Getenv("HOME"), ".cache"))
}

// setEnvironment sets the environment variables that all steps inherit.
func setEnvironment(ci bool, cacheDir string) error {
	userFlags, err := commandOutput("go", "env", "GOFLAGS")
	if err != nil {
		return err
	}
	// Linking is faster without debug information. On a developer's machine the gate sets nothing
	// that changes how packages are compiled, so it shares Go's build cache with a plain go test.
	flags := []string{"-ldflags=-w"}
	if ci {
		flags = append(flags, "-trimpath") // lets checkouts in different directories share the build cache
		os.Setenv("CGO_ENABLED", "0")      // the default build needs no C compiler
	}
	for flag := range strings.FieldsSeq(userFlags) {
		if !slices.Contains(flags, flag) {
			flags = append(flags, flag)
		}
	}
	os.Setenv("GOFLAGS", strings.Join(flags, " "))
	// Go's tools and tests spend less time on garbage collection with a larger heap.
	os.Setenv("GOGC", "400")
	// By default, a process with the race detector sleeps for a second before it exits.
	os.Setenv("GORACE", "atexit_sleep_ms=10 "+os.Getenv("GORACE"))
	// Tests supply their own cloud credentials. If a test fails to, keep the SDKs from querying a metadata server.
	os.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	os.Setenv("NO_GCE_CHECK", "true")
	os.Setenv("AZURE_TOKEN_CREDENTIALS", "EnvironmentCredential")
	os.Setenv("PATH", fmt.Sprintf("%s:%s/bin", os.Getenv("PATH"), cacheDir))
	os.Setenv("SHARDFEED_TEST_MYPY_CACHE", cacheDir+"-mypy") // the cache of .ci/lint-python
	// Without cached bytecode, each import of torch takes 4 seconds.
	os.Unsetenv("PYTHONDONTWRITEBYTECODE")
	// These variables could override this checkout's Python package or executable, or deselect tests.
	os.Unsetenv("PYTHONPATH")
	os.Unsetenv("SHARDFEED_COMMAND")
	os.Unsetenv("PYTEST_ADDOPTS")
	return nil
}
