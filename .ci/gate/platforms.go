package main

// The steps in this file cover platforms that the gate does not run on: macOS and arm64.

// loaderTestPattern is a shell pattern for the main tests of the Python Loader. It omits test_portable.py, which
// already selects the portable code path.
const loaderTestPattern = "{test_loader{,_datasets},loader/test_{close,dataset,samplers,workers},stream/test_stream}.py"

// testPortable queues nightly steps that repeat Python tests with the portable code path, which macOS uses. In that
// mode, conftest.py hides the features that macOS lacks.
func (p *plan) testPortable() {
	const portable = "SHARDFEED_PORTABLE=1 "
	p.addPython(p.pythonStep("python-portable", portable, loaderTestPattern, allButGoTests).nightlyOnly())
	p.addPython(p.pythonStep("portable-baselines", portable+"SHARDFEED_TEST_START=spawn ", "compat/test_*.py", allButGoTests).nightlyOnly())
}

// vetDarwin queues a nightly step that runs go vet for macOS on the shardfeed command and the image packages,
// including their assembly. The "other-systems" step checks on every change that they compile.
func (p *plan) vetDarwin() {
	p.addAfterBuild(step{
		name:    "darwin-vet",
		command: "GOOS=darwin GOARCH=arm64 CGO_ENABLED=0 go vet ./cmd/shardfeed/... ./internal/images/... ./shards/images/...",
		inputs:  isBuildInput,
	}.nightlyOnly())
}

const (
	// arm64KernelPackages lists the image packages with arm64 assembly, which can only be tested in the emulator.
	arm64KernelPackages = "./internal/images/fastpng ./internal/images/neon ./internal/images/operations ./internal/images/pixels"
	// arm64NightlyPackages lists the packages that call the arm64 assembly, or that use floating-point arithmetic to
	// compute sampling orders.
	arm64NightlyPackages = "./internal/images ./shards/images ./shards/images/augment ./sampler ./batch ./internal/torchrand/..."
)

// testArm64 queues steps that run the short tests of the arm64 kernels under QEMU. The steps that compile storage's
// dependencies for arm64 are nightly, including the check for fused floating-point operations.
func (p *plan) testArm64() {
	p.addAfterBuild(uncachedGoTest("arm64-fused", p.onLoopback+"go test -timeout 1h ./internal/lint -run Fused -fused", isBuildInput).nightlyOnly())
	const libraries = "/usr/aarch64-linux-gnu"
	if !p.hasTool("command -v qemu-aarch64 && test -e " + libraries + "/lib/libc.so.6") {
		p.skipOrFail("the tests for arm64", "they need qemu-user and libc6-arm64-cross")
		return
	}
	command := p.isolationPrefix() + "env GOARCH=arm64 CGO_ENABLED=0 QEMU_LD_PREFIX=" + libraries + " go test -vet=off -short -exec qemu-aarch64 "
	p.addAfterBuild(uncachedGoTest("arm64", command+arm64KernelPackages, goInputs(arm64KernelPackages)))
	p.addAfterBuild(uncachedGoTest("arm64-resizing", command+"-run Kernel ./internal/images", goInputs("./internal/images")))
	p.addAfterBuild(uncachedGoTest("arm64-gemm", command+"-run Kernel ./trainer/nn/internal/gemm", goInputs("./trainer/nn/internal/gemm")))
	p.addAfterBuild(uncachedGoTest("arm64-winograd", command+"./trainer/nn/internal/winograd", goInputs("./trainer/nn/internal/winograd")))
	p.addAfterBuild(uncachedGoTest("arm64-optimizers", command+"./trainer/optim", goInputs("./trainer/optim")))
	p.addAfterBuild(uncachedGoTest("arm64-repeats", command+arm64NightlyPackages, goInputs(arm64NightlyPackages)).nightlyOnly())
	p.addAfterBuild(uncachedGoTest("arm64-baselines",
		command+"-run 'Cursors|Mixtures|Shards|Lengths' ./internal/compat",
		goInputs("./internal/compat")).nightlyOnly())
}

// testArm64Stack queues a nightly step that runs the Python tests under QEMU, with arm64 builds of their
// dependencies.
func (p *plan) testArm64Stack() {
	if !p.hasTool("command -v qemu-aarch64 && command -v aarch64-linux-gnu-gcc && grep -q bookworm /etc/os-release") {
		p.skip("Python on arm64", "it needs Debian 12 with qemu-user and gcc-aarch64-linux-gnu")
		return
	}
	// This step downloads packages, so it has no network namespace.
	p.addAfterBuild(step{name: "arm64-stack", command: p.inMemory + ".ci/arm64", inputs: allButGoTests, verbose: true}.nightlyOnly())
}
