package main

const (
	// gpuPackages lists the packages whose tests need the simulated CUDA driver, apart from the shardfeed command and
	// the examples.
	gpuPackages = "./pinned/cuda/... ./internal/platform/inventory ./trainer/cuda/... ./trainer/backend ./internal/cudasim"
	// taggedPackages lists the packages with files that require the cuda build tag. The regular lint steps cover all
	// other GPU code.
	taggedPackages = "./pinned/cuda/... ./internal/platform/inventory ./trainer/backend ./cmd/shardfeed"
)

// testGPUs queues the steps that test and lint the GPU code. The tests run on a simulated CUDA driver, once with the
// default binding and, in nightly runs, again with the binding selected by the cuda build tag.
func (p *plan) testGPUs() {
	if !p.hasTool("test $(uname) = Linux && command -v gcc && command -v g++") {
		p.skip("the tests of GPUs", "the simulated driver needs Linux, gcc and g++")
		return
	}
	// Each binding reuses the build cache of another step: the wheel build for the first, and the race tests for the
	// second. The two runs use different simulator policies for when queued GPU work executes, so that both are
	// covered.
	for _, binding := range []struct {
		name, test string
		nightly    bool
	}{
		{"gpu", "SIM_POLICY=lazy " + wheelBuildEnv + "go test", false},
		{"gpu-tagged", "go test -tags cuda -race", true},
	} {
		test := func(suffix, devices, flags, packages string) {
			command := p.isolationPrefix() + "internal/cudasim/run env SIM_DEVICES=" + devices + " " + binding.test + " -vet=off " + flags + packages
			s := uncachedGoTest(binding.name+suffix, command, goInputs(packages))
			s.nightly = binding.nightly
			p.addAfterBuild(s)
		}
		test("", "2", "", gpuPackages)
		test("-command", "2", "-run GPU ", "./cmd/shardfeed ./internal/compat")
		test("-chain", "3", "", "./examples/chain ./examples/tutorial")
	}
	// The example of docs/guides/gpu-go.md orders streams itself, so it runs with every policy.
	for _, policy := range []string{"eager", "random", "lazy"} {
		const example = "./examples/gpucode"
		command := p.isolationPrefix() + "internal/cudasim/run env SIM_POLICY=" + policy + " " + wheelBuildEnv + "go test -vet=off " + example
		p.addAfterBuild(uncachedGoTest("gpu-guide-"+policy, command, goInputs(example)))
	}

	const tagged = " -tags cuda " + taggedPackages
	prefix := p.inMemory + "nice -n 5 " + withCgo
	p.addAfterBuild(step{name: "gpu-vet", command: prefix + "go vet" + tagged, inputs: isBuildInput}.nightlyOnly())
	p.addAfterBuild(step{name: "gpu-staticcheck", command: prefix + ".ci/staticcheck" + tagged, inputs: isBuildInput}.nightlyOnly())
	p.compareWithNVIDIA()
	p.testRealCuDNN()
}

// compareWithNVIDIA queues steps that use NVIDIA's compilers and headers to verify the parts of the GPU code that the
// simulator cannot check.
func (p *plan) compareWithNVIDIA() {
	const install = "install-nvidia"
	p.add(step{name: install, command: ".ci/install.sh nvidia", optional: "the checks with NVIDIA's compilers and headers"}.withPhase(phaseSerialFirst))
	for _, s := range []step{
		{name: "gpu-ptx", command: "trainer/cuda/internal/kernels/make.sh --check", inputs: isBuildInput},
		{name: "gpu-header", command: "internal/cudasim/check-header", inputs: isBuildInput},
		uncachedGoTest("gpu-calls", `go test ./internal/cudasim -run Headers -nvidia "$(.ci/install.sh nvidia)"`, isBuildInput),
	} {
		s.needs = []string{install}
		p.addAfterBuild(s)
	}
}

// testRealCuDNN queues a nightly step in which NVIDIA's cuDNN checks the descriptors that the trainer builds.
func (p *plan) testRealCuDNN() {
	const install, pkg = "install-cudnn", "./trainer/cuda/internal/cudnn"
	p.add(step{name: install, command: ".ci/install.sh cudnn", optional: "the check with NVIDIA's cuDNN"}.withPhase(phaseSerialFirst).nightlyOnly())
	s := uncachedGoTest("gpu-cudnn", `library=$(.ci/install.sh cudnn) && go test `+pkg+` -run RealLibrary -cudnn "$library"`, isBuildInput)
	s.needs = []string{install}
	p.addAfterBuild(s.nightlyOnly())
}
