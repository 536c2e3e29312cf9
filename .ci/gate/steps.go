package main

import (
	"fmt"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
)

// A plan chooses the steps that this machine can run, and their order.
type plan struct {
	*gate
	cache  string // the folder of what the gate installs
	python string
	all    bool // whether to add the steps of --all

	// survey sets these, after the installation.
	onLoopback string // a prefix for a command that other machines can't reach, and that can't reach them
	inMemory   string // a prefix for a command that gets its own /dev/shm, with its temporary files there
	asNewcomer string // a prefix for a command that gets neither root nor anything that the gate installs
	hasPython  bool
	packages   []goPackage
}

func everything(string) bool { return true }

// allButPythonTests and the filters below select the inputs of steps.
func allButPythonTests(file string) bool { return !isPythonTest(file) }
func allButGoTests(file string) bool     { return !strings.HasSuffix(file, "_test.go") }

// compiled leaves out what no compiler reads.
func compiled(file string) bool { return !isPythonTest(file) && !isPage(file) }

// together runs functions at the same time.
func together(functions ...func()) {
	var group sync.WaitGroup
	for _, function := range functions {
		group.Go(function)
	}
	group.Wait()
}

// asInWheel sets Go's flags as a wheel's build does by default. With them, the cache also serves a wheel that a test builds in a new folder.
const asInWheel = `GOFLAGS="-trimpath $GOFLAGS" CGO_ENABLED=0 `

// install gets what the tests need, since they have no network.
func (p *plan) install() {
	if p.ci && succeeds("command -v apt-get") {
		command := ".ci/install.sh system"
		if p.all {
			command += " all"
		}
		p.run(step{name: "install-system", command: command})
	}
	emulator := func(name, store string) func() {
		return func() {
			p.run(step{name: "install-" + name, command: ".ci/install.sh " + name, optional: "the tests of " + store})
		}
	}
	together(
		emulator("versitygw", "S3"),
		emulator("fake-gcs-server", "Google Cloud Storage"),
		emulator("azurite", "Azure"),
		func() {
			p.installPython()
			if p.hasPython {
				p.run(step{name: "downloads", command: ".ci/install.sh downloads"})
			}
		},
		func() {
			p.run(step{name: "modules", command: "go mod download; for module in . adapters/gomlx examples/stream examples/sqlite bench/slowfs; do go -C $module list -deps -test ./...; done"})
		},
	)
}

// build compiles all packages. It links only the programs without tests, since go test links the others.
func (p *plan) build() {
	untested := `$(go list -f '{{if and (eq .Name "main") (not .TestGoFiles)}}{{.ImportPath}}{{end}}' ./...)`
	p.run(step{
		name:    "build",
		command: "go version; go list -export ./... >/dev/null; go build -o /dev/null " + untested,
		inputs:  compiled,
	})
}

func (p *plan) installPython() {
	p.run(step{name: "install-python", command: ".ci/install.sh python", optional: "the tests of Python's frameworks"})
	p.hasPython = succeeds(quote(p.python) + " -c 'import numpy, safetensors, pytest, PIL, pyarrow, hatchling, ruff, mypy'")
	if p.hasPython {
		os.Setenv("SHARDFEED_PYTHON", p.python) // for Go's tests
	} else {
		p.require("the tests of Python, ruff and mypy", "they need python3 with venv, and the packages in python/tests/requirements.txt")
	}
}

// survey finds what the machine allows, and what there is to test.
func (p *plan) survey() {
	if succeeds(".ci/on-loopback true") {
		p.onLoopback = ".ci/on-loopback "
	} else {
		p.skip("a network namespace for each step", "it needs root, unshare and ip")
	}
	if succeeds(".ci/in-memory true") {
		p.inMemory = ".ci/in-memory "
	}
	if _, err := output(".ci/as-newcomer", "sh", "-c", `touch .ci "$(go env GOCACHE)"`); err == nil {
		p.asNewcomer = ".ci/as-newcomer "
	} else {
		p.skip("the tests as a newcomer", "they need user namespaces, overlays, and a clone and a build cache of this user: "+err.Error())
	}
	p.machine = describeMachine(p.python, p.cache)
	var err error
	if p.packages, err = listPackages(); err != nil {
		p.fail(failure{step: "the list of Go's packages", why: err.Error()})
	}
}

// beside runs series of steps at the same time, if Python's tests can have their own /dev/shm. Go's tests look for leaks there.
func (p *plan) beside(series ...func()) {
	if p.inMemory != "" {
		together(series...)
		return
	}
	for _, steps := range series {
		steps()
	}
}

func (p *plan) lintPython() {
	if p.hasPython {
		p.run(step{name: "lint-python", command: ".ci/lint-python " + quote(p.python), inputs: allButGoTests})
	}
}

// runBuilt runs a step that needs the module to compile.
func (p *plan) runBuilt(s step) {
	s.needs = append(s.needs, "build")
	p.run(s)
}

func (p *plan) lintGo() {
	p.run(step{name: "tidy", command: "go mod tidy -diff", inputs: compiled})
	p.runBuilt(step{name: "staticcheck", command: ".ci/staticcheck ./... ./.ci/gate", inputs: compiled})
	// The tag changes only these packages.
	p.runBuilt(step{name: "nocloud", command: "go build -tags nocloud ./shards/internal/source/...", inputs: compiled})
	p.runBuilt(uncachedGoTest("other-systems", p.onLoopback+"go test ./internal/lint -run OtherSystems -systems darwin,windows", compiled))
	// It has no record, since the database grows.
	p.runBuilt(step{name: "vulnerabilities", command: ".ci/vulnerabilities"})
}

// testGo runs the tests that the README's command skips, and those of the other modules and of the gate.
func (p *plan) testGo() {
	p.testSkipped()
	p.runBuilt(uncachedGoTest("gomlx", p.onLoopback+"go -C adapters/gomlx test ./...", goInputs("./adapters/gomlx/...")))
	p.runBuilt(uncachedGoTest("stream-example", p.onLoopback+"go -C examples/stream test ./...", goInputs("./examples/stream/...")))
	p.runBuilt(uncachedGoTest("sqlite-example", p.onLoopback+"go -C examples/sqlite test ./...", goInputs("./examples/sqlite/...")))
	p.testMount()
	p.testGate()
}

// testMount tests the readers on a slow FUSE mount, and on sshfs and rclone. With --all, it adds s3fs.
func (p *plan) testMount() {
	if runtime.GOOS != "linux" {
		p.skip("the tests on a mount", "they need Linux")
		return
	}
	p.runBuilt(step{name: "mount-staticcheck", command: "cd bench/slowfs && ../../.ci/staticcheck ./...", inputs: compiled})
	command := fmt.Sprintf("%sgo -C bench/slowfs test ./... -s3fs=%t", p.onLoopback, p.all)
	p.runBuilt(uncachedGoTest("mount", command, goInputs("./bench/slowfs/...")))
}

func (p *plan) testGate() {
	p.run(uncachedGoTest("gate", p.onLoopback+"go test ./.ci/gate", func(file string) bool {
		return strings.HasPrefix(file, ".ci/") || strings.HasPrefix(file, ".github/") || strings.HasPrefix(file, "python/")
	}))
}

var (
	// The tests of shards and pipeline run all of these on several goroutines, except the benchmarks.
	racedWithAll = regexp.MustCompile(`^\./(bench|sampler|shards/images|shards/internal/(format/arrow|ipcfile))(/|$)`)
	// The tests of these packages have deadlines on the real clock, which the race detector makes tight.
	hasDeadlines = regexp.MustCompile(`/(bench|cmd/shardfeed|shards/internal/source(/.*)?|trainer/ranks/.*)$`)
)

// concurrentPackages returns the packages for the race detector, without and with tight deadlines.
// Packages that don't import sync start no goroutines. The command's tests reach those of all others.
func (p *plan) concurrentPackages() (relaxed, timed []string) {
	for _, pkg := range p.packages {
		name := folder(pkg.ImportPath)
		isStore := strings.HasPrefix(name, "./shards/internal/source/") // its tests reach the goroutines of package source
		concurrent := name == "./cmd/shardfeed" || isStore || slices.ContainsFunc(pkg.Imports, func(imported string) bool {
			return slices.Contains(strings.Split(imported, "/"), "sync")
		})
		switch {
		case !concurrent || !p.all && racedWithAll.MatchString(name):
		case hasDeadlines.MatchString(name):
			timed = append(timed, name)
		default:
			relaxed = append(relaxed, name)
		}
	}
	return relaxed, timed
}

// withCgo is a prefix for a command that needs cgo.
const withCgo = ".ci/with-cgo "

// testRaces runs the short tests of some packages with the race detector. Another step has run vet on them.
func (p *plan) testRaces(name, prefix string, packages []string) {
	if !succeeds(`command -v "${CC:-gcc}"`) {
		p.skip("the race detector", "there is no C compiler")
		return
	}
	if len(packages) == 0 {
		return
	}
	command := p.onLoopback + p.inMemory + prefix + withCgo + "go test -vet=off -race -short"
	s := cachedGoTest(name, command, strings.Join(packages, " "), p.packages)
	s.inputs = allButPythonTests
	p.runBuilt(s)
}

// testMPI tests ranks on the CPUs of several machines, which are simulated.
func (p *plan) testMPI() {
	if !succeeds("command -v mpicc && command -v mpirun") {
		p.require("the tests of MPI", "mpicc or mpirun is missing")
		return
	}
	mpicc := withCgo + "env CC=mpicc "
	p.runBuilt(step{name: "mpi-staticcheck", command: mpicc + ".ci/staticcheck -tags mpi ./trainer/ranks/mpi/... ./trainer/backend", inputs: compiled})
	test := p.onLoopback + mpicc + "go test -tags mpi "
	p.runBuilt(uncachedGoTest("mpi", test+"./trainer/ranks/mpi", goInputs("./trainer/ranks/mpi")))
	p.runBuilt(uncachedGoTest("mpi-command", test+"-run 'MPI|Launchers/machines' ./cmd/shardfeed", goInputs("./cmd/shardfeed")))
}
