package main

// The steps in this file cover Windows, under Wine, and the Go code that macOS runs, in portable mode.

// testWindows queues nightly steps that compare rows and a few training steps under Wine with those on Linux, and run
// the README's commands and the Python package there.
func (p *plan) testWindows() {
	if p.nightlySteps && !p.hasTool("command -v wine && command -v x86_64-w64-mingw32-gcc") {
		p.skipOrFail("the tests for Windows", "they need wine, wine64 and gcc-mingw-w64-x86-64-win32")
		return
	}
	const wine, compare = ".ci/wine/isolated ", "./.ci/wine/compare"
	prefix := p.isolationPrefix() + wine
	// The timeout is long because the test compiles the command for Windows.
	p.addAfterBuild(uncachedGoTest("wine", prefix+"go test -timeout 1h "+compare, goInputs(compare)).nightlyOnly())

	const forWindows, underWine = "env GOOS=windows CGO_ENABLED=0 ", ` -exec "$PWD/.ci/wine/run" `
	test := prefix + forWindows + "go test -short -timeout 40m" + underWine
	// Windows doesn't report how long a thread has waited for a core, so this test needs an idle machine there.
	const adviceTest = "TestBottleneckAdviceForCPUBoundWorkers"
	p.addAfterBuild(uncachedGoTest("wine-tests", test+"-skip "+adviceTest+" ./...", goInputs("./...")).nightlyOnly())
	advice := uncachedGoTest("wine-advice", test+"-run "+adviceTest+" ./internal/engine", goInputs("./internal/engine"))
	p.addAfterBuild(advice.nightlyOnly().withPhase(phaseSerialLast))
	// Wine has no Go toolchain to download MNIST with, so the program looks in Linux's module cache.
	train := prefix + forWindows + `GOMODCACHE="$(go env GOMODCACHE)" go run` + underWine + "./cmd/shardfeed train" + accuracyCheck
	p.addAfterBuild(step{name: "wine-train", command: train, inputs: isBuildInput, verbose: true}.nightlyOnly())

	if !p.hasPython || !p.hasTool("command -v micromamba") {
		p.skip("Python on Windows", "it needs Python and micromamba")
		return
	}
	python := wine + ".ci/wine/python " + shellQuote(p.python) // downloads packages, so it has no network namespace
	p.addAfterBuild(step{name: "wine-python", command: python, inputs: allButGoTests, verbose: true}.nightlyOnly())
}

// The sweeps are the tests of failing disks and of combined features, which try thousands of cases.
const (
	sweepTests    = "^Test(FileErrors|PowerCuts|Combinations)$"
	sweepPackages = "./internal/storagetest/disksweep ./pipeline/internal/combinations"
)

// testPortableREADME queues nightly steps that run the README's commands in portable mode.
func (p *plan) testPortableREADME() {
	prefix := p.isolationPrefix() + "env SHARDFEED_PORTABLE=1 "
	train := prefix + "go run ./cmd/shardfeed train" + accuracyCheck
	p.addAfterBuild(step{name: "portable-train", command: train, inputs: isBuildInput, verbose: true}.nightlyOnly().withPhase(phaseSerialLast))
	test := "go test -vet=off " + p.longTimeout()
	tests := prefix + test + " -skip " + shellQuote(sweepTests) + " ./..."
	p.addAfterBuild(uncachedGoTest("portable-go", tests, goInputs("./...")).nightlyOnly().withPhase(phaseSerialLast))
	// The step "go-skipped" runs all cases of the sweeps, which takes an hour of CPU time. Here, a sample is enough.
	sweeps := prefix + nightlyVariable + "= " + test + " -run " + shellQuote(sweepTests) + " " + sweepPackages
	p.addAfterBuild(uncachedGoTest("portable-sweeps", sweeps, goInputs(sweepPackages)).nightlyOnly())
}
