// Gate is the program behind .ci/run. It runs all steps, also after a failure, keeps their
// logs, and ends with lists of the skipped and the failed checks.
//
// A step that passes leaves a record, which is named by a hash of its command, the machine, and
// the files that it may read. Unless CI is set, a step that has a record doesn't run again.
// Python's tests have a record for each folder. Go's tests use Go's own cache for each package.
//
// parts.go divides the steps into parts, queue.go runs them side by side, and quick.go has the steps of --quick.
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
	option := strings.Join(os.Args[1:], " ")
	chosen, err := chooseParts(option)
	if err != nil {
		log.Print(err)
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	defer stop()

	cache := filepath.Join(cacheHome(), "shardfeed")
	g := &gate{
		ctx:     ctx,
		out:     os.Stdout,
		logs:    ".ci/logs",
		records: filepath.Join(cache, "green"),
		ci:      os.Getenv("CI") != "",
		started: time.Now(),
	}
	p := &plan{
		gate:         g,
		cache:        cache,
		has:          succeeds,
		nightlySteps: option == "--all",
		nightlyTests: option == "--all" || os.Getenv(nightlyVariable) == "1",
		python:       cmp.Or(os.Getenv("SHARDFEED_PYTHON"), filepath.Join(cache, "python/bin/python")),
	}
	if err := setVariables(g.ci, cache); err != nil {
		log.Fatal(err)
	}
	if err := g.open(); err != nil {
		log.Fatal(err)
	}
	if option == "--quick" {
		p.quick()
	} else {
		p.runParts(chosen)
	}
	if !g.finish() {
		os.Exit(1)
	}
}

func cacheHome() string {
	return cmp.Or(os.Getenv("XDG_CACHE_HOME"), filepath.Join(os.Getenv("HOME"), ".cache"))
}

// setVariables sets the environment of all steps.
func setVariables(ci bool, cache string) error {
	own, err := output("go", "env", "GOFLAGS")
	if err != nil {
		return err
	}
	// Linking is faster without debug information. On a developer's machine the gate sets nothing
	// that changes how packages are compiled, so it shares Go's build cache with a plain go test.
	flags := []string{"-ldflags=-w"}
	if ci {
		flags = append(flags, "-trimpath") // so that the cache serves a clone in another folder
		os.Setenv("CGO_ENABLED", "0")      // the default build needs no C compiler
	}
	for flag := range strings.FieldsSeq(own) {
		if !slices.Contains(flags, flag) {
			flags = append(flags, flag)
		}
	}
	os.Setenv("GOFLAGS", strings.Join(flags, " "))
	// Go's tools and tests spend less time on garbage collection with a larger heap.
	os.Setenv("GOGC", "400")
	// By default, a process with the race detector sleeps for a second before it exits.
	os.Setenv("GORACE", "atexit_sleep_ms=10 "+os.Getenv("GORACE"))
	// Tests bring their own credentials. If one forgets to, no chain of credentials asks a metadata server.
	os.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	os.Setenv("NO_GCE_CHECK", "true")
	os.Setenv("AZURE_TOKEN_CREDENTIALS", "EnvironmentCredential")
	os.Setenv("PATH", fmt.Sprintf("%s:%s/bin", os.Getenv("PATH"), cache))
	// Without byte code, each import of torch takes 4 seconds.
	os.Unsetenv("PYTHONDONTWRITEBYTECODE")
	// These variables could replace this clone's package or command, or leave tests out.
	os.Unsetenv("PYTHONPATH")
	os.Unsetenv("SHARDFEED_COMMAND")
	os.Unsetenv("PYTEST_ADDOPTS")
	return nil
}
