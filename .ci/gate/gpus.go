package main

const (
	// gpuPackages have the tests that need the simulated driver, besides the command and the examples.
	gpuPackages = "./pinned/cuda/... ./trainer/cuda/... ./trainer/backend ./internal/cudasim"
	// taggedPackages have code that only the tag cuda compiles. The usual steps lint all other code for GPUs.
	taggedPackages = "./pinned/cuda/... ./trainer/backend"
)

// testGPUs runs the same tests with both bindings, on a simulated driver. The pass with the tag cuda is nightly.
func (p *plan) testGPUs() {
	if !p.has("test $(uname) = Linux && command -v gcc && command -v g++") {
		p.skip("the tests of GPUs", "the simulated driver needs Linux, gcc and g++")
		return
	}
	// Each binding shares its compiled packages with another step: the first with the wheel, and the
	// second with the race detector. They differ in when queued work runs, so both policies are tried.
	for _, binding := range []struct {
		name, test string
		nightly    bool
	}{
		{"gpu", "SIM_POLICY=lazy " + asInWheel + "go test", false},
		{"gpu-tagged", "go test -tags cuda -race", true},
	} {
		test := func(suffix, devices, flags, packages string) {
			command := p.isolated() + "internal/cudasim/run env SIM_DEVICES=" + devices + " " + binding.test + " -vet=off " + flags + packages
			s := uncachedGoTest(binding.name+suffix, command, goInputs(packages))
			s.nightly = binding.nightly
			p.addBuilt(s)
		}
		test("", "2", "", gpuPackages)
		test("-command", "2", "-run GPU ", "./cmd/shardfeed")
		test("-chain", "3", "", "./examples/chain ./examples/tutorial")
	}

	tagged := " -tags cuda " + taggedPackages
	if p.nightlySteps {
		tagged += " ./cmd/shardfeed" // only a test has the tag, and its imports take minutes to analyze
	}
	prefix := p.inMemory + "nice -n 5 " + withCgo
	p.addBuilt(step{name: "gpu-vet", command: prefix + "go vet" + tagged, inputs: compiled})
	p.addBuilt(step{name: "gpu-staticcheck", command: prefix + ".ci/staticcheck" + tagged, inputs: compiled})
	p.compareWithNVIDIA()
}

// compareWithNVIDIA checks what the simulator can't, with NVIDIA's own compilers and headers.
func (p *plan) compareWithNVIDIA() {
	const install = "install-nvidia"
	p.add(step{name: install, command: ".ci/install.sh nvidia", optional: "the checks with NVIDIA's compilers and headers"}.in(aloneFirst))
	for _, s := range []step{
		{name: "gpu-ptx", command: "trainer/cuda/internal/kernels/make.sh --check", inputs: compiled},
		{name: "gpu-header", command: "internal/cudasim/check-header", inputs: compiled},
		uncachedGoTest("gpu-calls", `go test ./internal/cudasim -run Headers -nvidia "$(.ci/install.sh nvidia)"`, compiled),
	} {
		s.needs = []string{install}
		p.addBuilt(s)
	}
}
