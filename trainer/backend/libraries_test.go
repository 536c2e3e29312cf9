package backend_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/cudasim"
	"github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/trainer/backend"
	"github.com/shardfeed/shardfeed/trainer/cuda/nccl"
)

// fakeMachine is a temporary directory that stands in for a machine's installed libraries. Initially it contains only
// the simulated CUDA driver.
type fakeMachine struct {
	*testing.T
	root string
}

func newFakeMachine(t *testing.T) fakeMachine {
	if !cudasim.Present() {
		t.Skip("not on the simulated driver")
	}
	m := fakeMachine{t, t.TempDir()}
	m.install("lib/libcuda.so.1", "")
	return m
}

// install places a simulated library at path, relative to the machine's root, and returns its full path. C functions
// defined in source override the simulator's versions.
func (m fakeMachine) install(path, source string) string {
	m.Helper()
	path = filepath.Join(m.root, path)
	simulated := filepath.Join(filepath.Dir(os.Getenv("SIM_KERNELS")), filepath.Base(path))
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		m.Fatal(err)
	}
	if source == "" {
		if err := os.Symlink(simulated, path); err != nil {
			m.Fatal(err)
		}
		return path
	}
	cmd := exec.Command("gcc", "-shared", "-fPIC", "-o", path, "-Wl,--no-as-needed,-rpath,"+filepath.Dir(simulated), simulated, "-xc", "-")
	cmd.Stdin = strings.NewReader(source)
	if out, err := cmd.CombinedOutput(); err != nil {
		m.Fatalf("%v\n%s", err, out)
	}
	return path
}

// run runs TestAsksForGPUs with the machine's libraries and the given environment variables. It uses a subprocess
// because a process loads each library only once.
func (m fakeMachine) run(variables ...string) (stdout, stderr string) {
	m.Helper()
	cmd := exec.Command(os.Args[0], "-test.run=^TestAsksForGPUs$")
	cmd.Env = append(variables, "LD_LIBRARY_PATH="+m.root+"/lib", "VIRTUAL_ENV="+m.root+"/venv", "SIM_KERNELS="+os.Getenv("SIM_KERNELS"),
		testenv.IsolatedVariable+"=1")
	var log strings.Builder
	cmd.Stderr = &log
	out, err := cmd.Output()
	if err != nil {
		m.Fatalf("%v\n%s%s", err, out, &log)
	}
	return string(out), log.String()
}

// Setting Config.GPU selects the GPU with or without the cuda build tag. If it is not set, the build's default device
// is used even though a GPU is available.
func TestAsksForGPUs(t *testing.T) {
	if !cudasim.Present() {
		t.Skip("not on the simulated driver")
	}
	for _, cfg := range []backend.Config{{}, {GPU: true}} {
		b, err := cfg.Join(t.Context(), singleRankWorld)
		if err != nil {
			t.Fatal(err)
		}
		defer b.Close()
		if _, onGPU := b.Group.(*nccl.Group); onGPU != (cfg.GPU || backend.DefaultGPU) {
			t.Errorf("with %+v, the group is a %T", cfg, b.Group)
		}
		version, err := nccl.Version()
		fmt.Println(b.BLAS, "and NCCL", version, err)
	}
}

func TestCPUAndGPUOptionsAreMutuallyExclusive(t *testing.T) {
	_, err := backend.Config{CPU: true, GPU: true}.Join(t.Context(), singleRankWorld)
	if err == nil || !strings.Contains(err.Error(), "cannot both be set") {
		t.Errorf("Join = %v, want an error that CPU and GPU cannot both be set", err)
	}
}

const (
	pipLibraryDir = "venv/lib/python3.11/site-packages/nvidia/"
	failingCuBLAS = "int cublasCreate_v2(void *handle) { return 1; }"
)

// NCCL and cuBLAS libraries installed by pip are found, even if unusable copies come earlier in the search order.
func TestFindsLibrariesInstalledByPip(t *testing.T) {
	m := newFakeMachine(t)
	m.install(pipLibraryDir+"nccl/lib/libnccl.so.2", "")
	m.install(pipLibraryDir+"cublas/lib/libcublas.so.12", "")
	check := func() {
		t.Helper()
		if out, log := m.run(); !strings.Contains(out, "cuBLAS 12.4 and NCCL 2.28.3") || log != "" {
			t.Errorf("the program prints\n%s%s", out, log)
		}
	}
	if out, _ := newFakeMachine(t).run(); !strings.Contains(out, "a plain kernel and NCCL  nccl: cannot load") {
		t.Skipf("the system has libraries, which come first:\n%s", out)
	}
	check()
	m.install(pipLibraryDir+"a/lib/libnccl.so.2", "int ncclGetVersion(int *v) { *v = 21800; return 0; }")
	m.install(pipLibraryDir+"a/lib/libcublas.so.12", failingCuBLAS)
	check()
}

func TestFallsBackWhenCuBLASIsUnavailable(t *testing.T) {
	m := newFakeMachine(t)
	noHandle := m.install("a/libcublas.so.12", failingCuBLAS)
	noStream := m.install("b/libcublas.so.12", "int cublasSetStream_v2(void *h, void *s) { return 1; }")
	for path, warning := range map[string]string{
		"none":          "",
		"/no/such/file": "/no/such/file: cannot open",
		"libc.so.6":     "function cublasCreate_v2 not found",
		noHandle:        "failed to initialize library " + noHandle + ": kernels: cublasCreate: the library was not initialized",
		noStream:        "failed to initialize library " + noStream + ": kernels: cublasSetStream",
	} {
		out, log := m.run("SHARDFEED_CUBLAS=" + path)
		if !strings.Contains(out, "a plain kernel") || !strings.Contains(log, warning) || (log == "") != (warning == "") {
			t.Errorf("with %s, the program prints\n%s%s\nwant the warning %q", path, out, log, warning)
		}
	}
}

// All of NCCL's debug output must reach stderr rather than stdout. Like the real library, the fake NCCL logs to the
// stream that was stdout at load time, prints its version to the current stdout, and flushes neither.
func TestNCCLLogIsRedirectedToStderr(t *testing.T) {
	m := newFakeMachine(t)
	library := "SHARDFEED_NCCL=" + m.install("a/libnccl.so.2", `#include <stdio.h>
		static FILE *file;
		__attribute__((constructor)) static void load(void) { file = stdout; }
		int ncclGetVersion(int *v) {
			printf("NCCL version\n");
			for (int i = 0; i < 1000; i++) fprintf(file, "NCCL INFO\n");
			*v = 22803;
			return 0;
		}`)
	want := "NCCL version\n" + strings.Repeat("NCCL INFO\n", 1000)
	for _, variable := range []string{"NCCL_DEBUG=INFO", "NCCL_CONF_FILE=nccl.conf"} {
		out, log := m.run(library, variable, "SHARDFEED_CUBLAS=none")
		if log != want || strings.Contains(out, "INFO") {
			t.Errorf("with %s, stderr has %d of %d bytes, and stdout has\n%.300s", variable, len(log), len(want), out)
		}
	}
}
