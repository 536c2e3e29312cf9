package main

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
)

// A plan selects and orders the CI steps that this machine can run.
type plan struct {
	*gate
	cacheDir     string // directory in which test dependencies are installed
	python       string
	nightlySteps bool // whether to run the nightly steps too, as --nightly does
	nightlyTests bool // whether each step also runs its nightly tests
	// hasTool runs a shell command that looks for a tool, and reports whether the tool was found.
	hasTool func(command string) bool
	steps   []step // the steps that runSteps will run

	// The remaining fields are set once the dependencies are installed. The strings are shell command prefixes, and
	// are empty if the machine does not support them.
	onLoopback string // runs a command in a network namespace with only a loopback interface
	inMemory   string // runs a command with a private /dev/shm, which holds its temporary files
	asNewcomer string // runs a command without root privileges or the test dependencies, and fails if it changes a file
	asRoot     string // is like asNewcomer, but runs a command as root, with the privileges of a default container
	inJob      string // sets the variables of launchers, Git and shardfeed, which must not affect any test
	checkCache string // fails if the command leaves files in the user's shardfeed cache
	hasPython  bool
	packages   []goPackage
}

func allFiles(string) bool { return true }

// allButPythonTests is a filter that accepts every file except the Python tests.
func allButPythonTests(file string) bool { return !isPythonTest(file) }
func allButGoTests(file string) bool     { return !strings.HasSuffix(file, "_test.go") }

// isBuildInput reports whether file can affect a build, which is assumed for everything except Python tests and
// documentation.
func isBuildInput(file string) bool { return !isPythonTest(file) && !isDocPage(file) }

// runConcurrently calls each function in its own goroutine, and waits for all of them to return.
func runConcurrently(functions ...func()) {
	var group sync.WaitGroup
	for _, function := range functions {
		group.Go(function)
	}
	group.Wait()
}

// wheelBuildEnv is a command prefix that applies the default Go build settings of the Python wheel. These let a test
// that builds a wheel in a new directory reuse Go's build cache.
const wheelBuildEnv = `GOFLAGS="-trimpath $GOFLAGS" CGO_ENABLED=0 `

// install downloads and installs the test dependencies in advance, because the tests run without network access.
func (p *plan) install() {
	if p.isCI && commandSucceeds("command -v apt-get") {
		command := ".ci/install.sh system"
		if p.nightlySteps {
			command += " all"
		}
		p.run(step{name: "install-system", command: command})
	}
	emulator := func(name, store string) func() {
		return func() {
			p.run(step{name: "install-" + name, command: ".ci/install.sh " + name, optional: "the tests of " + store})
		}
	}
	runConcurrently(
		emulator("versitygw", "S3"),
		emulator("fake-gcs-server", "Google Cloud Storage"),
		emulator("azurite", "Azure"),
		func() {
			if p.nightlySteps && runtime.GOOS == "linux" {
				p.run(step{name: "install-gcsfuse", command: ".ci/install.sh gcsfuse", optional: "the tests on gcsfuse"})
			}
		},
		func() {
			p.installPython()
			if p.hasPython {
				p.run(step{name: "downloads", command: ".ci/install.sh downloads"})
			}
			if p.hasPython && p.nightlySteps {
				p.run(step{name: "install-embeddings", command: ".ci/install.sh embeddings"})
			}
		},
		func() {
			p.run(step{
				name: "modules",
				command: "go mod download; " +
					"for module in . adapters/gomlx examples/stream examples/sqlite examples/embeddings bench/slowfs; " +
					"do CGO_ENABLED=1 go -C $module list -deps -test ./...; done",
			})
		},
	)
}

// build compiles all packages. It links only the programs without tests, since go test links the others.
func (p *plan) build() {
	untested := `$(go list -f '{{if and (eq .Name "main") (not .TestGoFiles)}}{{.ImportPath}}{{end}}' ./...)`
	p.run(step{
		name:    "build",
		command: "go version; go list -export ./... >/dev/null; go build -o /dev/null " + untested,
		inputs:  isBuildInput,
	})
}

func (p *plan) installPython() {
	p.run(step{name: "install-python", command: ".ci/install.sh python", optional: "the tests of Python's frameworks"})
	p.hasPython = commandSucceeds(shellQuote(p.python) + " -c 'import numpy, safetensors, pytest, PIL, pyarrow, hatchling, ruff, mypy'")
	if p.hasPython {
		os.Setenv("SHARDFEED_PYTHON", p.python) // used by the Go tests
	} else {
		p.skipOrFail("the tests of Python, ruff and mypy", "they need the Python of .python-version with venv, and the packages in python/tests/requirements.txt")
	}
}

// probeMachine detects which sandbox scripts work on this machine, sets up the machine fingerprint, and lists the Go
// packages to test.
func (p *plan) probeMachine() {
	if commandSucceeds(".ci/on-loopback true") {
		p.onLoopback = ".ci/on-loopback "
	} else {
		p.skip("a network namespace for each step", "it needs root, unshare and ip")
	}
	if commandSucceeds(".ci/in-memory true") {
		p.inMemory = ".ci/in-memory "
	}
	if _, err := commandOutput(".ci/as-newcomer", "sh", "-c", `test -r go.mod && touch "$(go env GOCACHE)"`); err == nil {
		p.asNewcomer = ".ci/as-newcomer "
	} else {
		p.skip("the tests as a newcomer", "they need user namespaces, overlays, and a clone and a build cache of this user: "+err.Error())
	}
	if _, err := commandOutput(".ci/as-container-root", "true"); err == nil {
		p.asRoot = ".ci/as-container-root "
	} else {
		p.skipOrFail("the tests as root in a container", "they need root, unshare, overlays and setpriv: "+err.Error())
	}
	p.inJob = ".ci/in-job "
	p.checkCache = ".ci/leaves-no-cache "
	p.fingerprintMachine = newMachineFingerprinter(p.python, p.cacheDir)
	var err error
	if p.packages, err = listPackages(); err != nil {
		p.fail(failure{step: "the list of Go's packages", reason: err.Error()})
	}
}

// add appends a step to the queue.
func (p *plan) add(s step) { p.steps = append(p.steps, s) }

// addAfterBuild queues s with a dependency on the "build" step, so that s runs only if the module compiles.
func (p *plan) addAfterBuild(s step) {
	s.needs = append(s.needs, "build")
	p.add(s)
}

// isolationPrefix returns a command prefix that gives a test a private network and a private /dev/shm, where
// supported, so that it can run concurrently with other steps.
func (p *plan) isolationPrefix() string { return p.onLoopback + p.inMemory }

func (p *plan) lintPython() {
	if p.hasPython {
		p.add(step{name: "lint-python", command: ".ci/lint-python " + shellQuote(p.python), inputs: allButGoTests})
	}
}

func (p *plan) lintGo() {
	p.add(step{name: "tidy", command: "go mod tidy -diff", inputs: isBuildInput})
	p.addAfterBuild(step{name: "staticcheck", command: ".ci/staticcheck ./... ./.ci/gate ./.ci/wine/compare", inputs: isBuildInput})
	// The nocloud tag affects only these packages.
	p.addAfterBuild(step{name: "nocloud", command: "go build -tags nocloud ./internal/storage/source/...", inputs: isBuildInput})
	p.addAfterBuild(uncachedGoTest("other-systems", p.onLoopback+"go test ./internal/lint -run OtherSystems -systems darwin,windows", isBuildInput))
	p.addAfterBuild(step{name: "core-32-bit", command: "GOARCH=386 CGO_ENABLED=0 go build ./sampler ./batch ./loader ./pinned", inputs: isBuildInput})
	// This result is never cached, because the vulnerability database changes.
	p.addAfterBuild(step{name: "vulnerabilities", command: ".ci/vulnerabilities"}.nightlyOnly())
}

// testGo queues the Go tests that a plain "go test ./..." misses: skipped tests, tests in other modules, and the
// tests of this program.
func (p *plan) testGo() {
	p.rerunSkippedTests()
	p.addAfterBuild(uncachedGoTest("gomlx", p.isolationPrefix()+p.checkCache+"go -C adapters/gomlx test ./...", goInputs("./adapters/gomlx/...")))
	p.addAfterBuild(uncachedGoTest("stream-example", p.isolationPrefix()+p.checkCache+"go -C examples/stream test ./...", goInputs("./examples/stream/...")))
	p.addAfterBuild(uncachedGoTest("sqlite-example", p.isolationPrefix()+p.checkCache+"go -C examples/sqlite test ./...", goInputs("./examples/sqlite/...")).nightlyOnly())
	p.testEmbeddings()
	p.testMount()
	p.testTrainedResNet()
	p.testGate()
}

// testEmbeddings queues a nightly step that tests examples/embeddings, which needs cgo. It runs the real model, which
// the "install-embeddings" step fetches.
func (p *plan) testEmbeddings() {
	if p.nightlySteps && !p.hasTool(`command -v "${CC:-gcc}"`) {
		p.skipOrFail("the tests of examples/embeddings", "they need a C compiler")
		return
	}
	command := p.isolationPrefix() + p.checkCache + withCgo + "go -C examples/embeddings test ./..."
	if p.hasPython {
		command += " -downloads " + shellQuote(filepath.Join(p.cacheDir, "embeddings"))
	}
	p.addAfterBuild(uncachedGoTest("embeddings-example", command, goInputs("./examples/embeddings/...")).nightlyOnly())
}

// testTrainedResNet queues a nightly step that compares the trainer's layers and the train command with PyTorch, using
// the pretrained ResNet-18 weights fetched by the "downloads" step.
func (p *plan) testTrainedResNet() {
	if p.hasPython {
		python := shellQuote(p.python)
		command := p.isolationPrefix() + "trainer/nn/testdata/with-resnet18 " + python + " env SHARDFEED_PYTHON=" + python +
			" go test -run TestTrainedResNet18 ./trainer/nn ./cmd/shardfeed"
		p.addAfterBuild(uncachedGoTest("trained-resnet", command, goInputs("./trainer/nn ./cmd/shardfeed")).nightlyOnly())
	}
}

// testMount queues steps that test the file readers on a slow FUSE mount, sshfs and rclone. With --nightly, they also
// cover s3fs and gcsfuse.
func (p *plan) testMount() {
	if runtime.GOOS != "linux" {
		p.skip("the tests on a mount", "they need Linux")
		return
	}
	p.addAfterBuild(step{name: "mount-staticcheck", command: "cd bench/slowfs && ../../.ci/staticcheck ./...", inputs: isBuildInput})
	// This is the only step in the parallel phase that uses the machine's /dev/shm.
	command := fmt.Sprintf("%sgo -C bench/slowfs test ./... -s3fs=%[2]t -gcsfuse=%[2]t", p.onLoopback, p.nightlySteps)
	p.addAfterBuild(uncachedGoTest("mount", command, goInputs("./bench/slowfs/...")))
}

// testGate queues the tests of this program. One of them verifies that every test in the repository is covered by a
// CI step.
func (p *plan) testGate() {
	p.add(uncachedGoTest("gate", p.isolationPrefix()+"go test ./.ci/gate", func(file string) bool { return !isDocPage(file) }))
}

// testMPI queues steps that lint and test the MPI backend, using CPU ranks on several simulated machines.
func (p *plan) testMPI() {
	if !p.hasTool("command -v mpicc && command -v mpirun") {
		p.skipOrFail("the tests of MPI", "mpicc or mpirun is missing")
		return
	}
	mpicc := withCgo + "env CC=mpicc "
	p.addAfterBuild(step{name: "mpi-staticcheck", command: mpicc + ".ci/staticcheck -tags mpi ./trainer/ranks/mpi/... ./trainer/backend", inputs: isBuildInput}.nightlyOnly())
	test := p.onLoopback + mpicc + "go test -tags mpi "
	p.addAfterBuild(uncachedGoTest("mpi", test+"./trainer/ranks/mpi", goInputs("./trainer/ranks/mpi")).withPhase(phaseSerialLast))
	// With another C compiler, Go compiles most of the command again.
	command := uncachedGoTest("mpi-command", test+"-run 'MPI|Launchers/machines' ./cmd/shardfeed", goInputs("./cmd/shardfeed"))
	p.addAfterBuild(command.nightlyOnly().withPhase(phaseSerialLast))
}
