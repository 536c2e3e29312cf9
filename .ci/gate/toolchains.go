package main

import "go/version"

// The project supports Go's two newest releases. The gate uses the installed Go, and this file adds the newer one.

// newestGo is the toolchain of the newest Go release. The workflows' matrices name that release too.
const newestGo = "go1.27.3"

// fiveStages matches the packages of the stages that the README introduces.
const fiveStages = "./sampler/... ./batch/... ./loader/... ./pinned/... ./trainer/..."

// usesNewestGo reports whether the go command runs the release of newestGo, or a later one.
func usesNewestGo() bool {
	current, _ := commandOutput("go", "env", "GOVERSION") // without a go command, the steps report the error
	return version.Compare(current, version.Lang(newestGo)) >= 0
}

// testNewestGo queues a step that runs the short tests of the five stages with newestGo, and one that downloads it.
// It queues nothing if that release is already in use, or with the nightly steps, which --all repeats with it.
func (p *plan) testNewestGo() {
	if p.nightlySteps || usesNewestGo() {
		return
	}
	const selectToolchain = "env GOTOOLCHAIN=" + newestGo + " "
	p.add(step{name: "install-" + newestGo, command: selectToolchain + "go version", optional: "the tests with " + newestGo, phase: phaseSerialFirst})
	command := p.isolationPrefix() + p.checkCache + selectToolchain + longVariable + "= " + nightlyVariable + "= go test " + fiveStages
	tests := uncachedGoTest(newestGo, command, goInputs(fiveStages))
	tests.needs = []string{"install-" + newestGo}
	p.addAfterBuild(tests)
}
