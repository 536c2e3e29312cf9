package main

// These steps stand in for machines that the gate doesn't run on: Macs, and those with arm64 processors.

// ofLoader has the Loader's main tests. test_portable.py chooses the portable path itself.
const ofLoader = "{test_loader{,_datasets},loader/test_{close,dataset,samplers,workers},stream/test_stream}.py"

// testPortable repeats tests on the path that macOS takes. conftest.py then hides what macOS lacks.
func (p *plan) testPortable() {
	const portable = "SHARDFEED_PORTABLE=1 "
	p.addPython(p.pythonStep("python-portable", portable, ofLoader, allButGoTests).atNight())
	p.addPython(p.pythonStep("portable-baselines", portable+"SHARDFEED_TEST_START=spawn ", "compat/test_*.py", allButGoTests).atNight())
}

// vetDarwin vets the command and the assembly for Macs. For every change, the step other-systems checks that they compile.
func (p *plan) vetDarwin() {
	p.addBuilt(step{name: "darwin-vet", command: "GOOS=darwin GOARCH=arm64 CGO_ENABLED=0 go vet ./cmd/shardfeed/... ./shards/images/...", inputs: compiled}.atNight())
}

const (
	// arm64Kernels are the packages with assembly for arm64, which only the emulator can test.
	arm64Kernels = "./shards/images/internal/..."
	// arm64Repeats are the packages that use those kernels, or compute orders with floats.
	arm64Repeats = "./shards/images ./shards/images/augment ./sampler ./batch ./internal/torchrand/..."
)

// testArm64 looks for arithmetic that the compiler fuses there, and runs short tests in an emulator.
func (p *plan) testArm64() {
	p.addBuilt(uncachedGoTest("arm64-fused", p.onLoopback+"go test ./internal/lint -run Fused -fused", compiled))
	const libraries = "/usr/aarch64-linux-gnu"
	if !p.has("command -v qemu-aarch64 && test -e " + libraries + "/lib/libc.so.6") {
		p.require("the tests for arm64", "they need qemu-user and libc6-arm64-cross")
		return
	}
	command := p.isolated() + "env GOARCH=arm64 CGO_ENABLED=0 QEMU_LD_PREFIX=" + libraries + " go test -vet=off -short -exec qemu-aarch64 "
	p.addBuilt(uncachedGoTest("arm64", command+arm64Kernels, goInputs(arm64Kernels)))
	p.addBuilt(uncachedGoTest("arm64-resizing", command+"-run Kernel ./shards/images", goInputs("./shards/images")))
	p.addBuilt(uncachedGoTest("arm64-repeats", command+arm64Repeats, goInputs(arm64Repeats)).atNight())
	p.addBuilt(uncachedGoTest("arm64-baselines", command+"-run 'Cursors|Mixtures|Shards|Lengths' ./internal/compat", goInputs("./internal/compat")).atNight())
}

// testArm64Stack runs Python's tests in the emulator, with the libraries that are built for arm64.
func (p *plan) testArm64Stack() {
	if !p.has("command -v qemu-aarch64 && command -v aarch64-linux-gnu-gcc && grep -q bookworm /etc/os-release") {
		p.skip("Python on arm64", "it needs Debian 12 with qemu-user and gcc-aarch64-linux-gnu")
		return
	}
	p.addBuilt(step{name: "arm64-stack", command: ".ci/arm64", inputs: allButGoTests, verbose: true}.atNight().in(aloneLast))
}
