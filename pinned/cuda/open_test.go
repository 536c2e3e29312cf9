package cuda_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/cudasim"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/pinned/cuda"
)

// openSubprocessEnv is the environment variable that makes the test binary run printOpenResults instead of the tests.
// A process loads the driver only once, so each driver configuration needs a subprocess.
const openSubprocessEnv = "SHARDFEED_CUDA_TEST_OPENS"

func TestMain(m *testing.M) {
	if ordinal := os.Getenv(openSubprocessEnv); ordinal != "" {
		os.Exit(printOpenResults(ordinal))
	}
	os.Exit(cudasim.Main(m))
}

// printOpenResults runs in a subprocess. It counts the GPUs, opens the given one and allocates memory on it, printing
// each result. It returns the exit code.
func printOpenResults(ordinal string) int {
	n, err := cuda.Count()
	fmt.Println("count:", n, err)
	var k int
	fmt.Sscan(ordinal, &k)
	d, err := cuda.Open(k)
	fmt.Println("open:", err)
	for _, code := range []cuda.Code{cuda.NoLibrary, cuda.NoDevice, cuda.OutOfMemory} {
		if errors.Is(err, code) {
			fmt.Println("is:", int(code))
		}
	}
	if err != nil {
		return 0
	}
	_, err = d.Alloc(3 << 20)
	fmt.Println("alloc:", err, errors.Is(err, cuda.OutOfMemory))
	fmt.Println("close:", d.Close())
	return 0
}

// The errors from Count and Open explain why no GPU is available, and how to fix the problem.
func TestOpenErrorMessages(t *testing.T) {
	if !cudasim.Present() {
		t.Skip("not on the simulated driver")
	}
	for _, c := range []struct {
		name    string
		env     []string
		ordinal string
		want    []string
	}{
		{"no driver", []string{"LD_LIBRARY_PATH="}, "0", []string{
			"count: 0 cuda: no driver found: libcuda.so.1: cannot open shared object file", "install the NVIDIA driver", "Container Toolkit", "is: 303"}},
		{"driver too old", []string{"SIM_DRIVER=11040"}, "0", []string{
			"count: 2 <nil>", "open: cuda: the driver is too old: it supports CUDA 11.4, but CUDA 11.8 is required; install driver 520 or newer"}},
		{"no device", []string{"SIM_DEVICES=0"}, "0", []string{
			"count: 0 cuda: no GPU found:", "is: 100"}},
		{"none visible", []string{"CUDA_VISIBLE_DEVICES="}, "0", []string{
			`no GPU found (CUDA_VISIBLE_DEVICES is "")`, "is: 100"}},
		{"one visible", []string{"CUDA_VISIBLE_DEVICES=1"}, "1", []string{
			"count: 1 <nil>", `open: cuda: invalid GPU index 1: the number of visible GPUs is 1 (CUDA_VISIBLE_DEVICES is "1")`}},
		{"out of range", nil, "2", []string{"open: cuda: invalid GPU index 2: the number of visible GPUs is 2"}},
		{"negative", nil, "-1", []string{"open: cuda: invalid GPU index -1: the number of visible GPUs is 2"}},
		{"driver does not start", []string{"SIM_FAIL=cuInit@1=999"}, "0", []string{
			"failed to initialize the driver", "cuInit", "CUDA_ERROR_UNKNOWN (999)"}},
		{"library of another driver", []string{"SIM_FAIL=cuInit@1=803"}, "0", []string{"remove CUDA's compat directory", "803"}},
		{"no forward compatibility", []string{"SIM_FAIL=cuInit@1=804"}, "0", []string{"remove CUDA's compat directory", "804"}},
		{"out of memory", []string{"SIM_MEM=2097152"}, "0", []string{
			"open: <nil>", "alloc: cuda: failed to allocate 3145728 bytes on GPU 0 (2097152 of 2097152 bytes are free)", "CUDA_ERROR_OUT_OF_MEMORY", "true", "close: <nil>"}},
		{"all functions bound at start", []string{"LD_BIND_NOW=1"}, "0", []string{"open: <nil>"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			cmd := exec.Command(os.Args[0])
			cmd.Env = append(append(os.Environ(), "SIM_DEVICES=2", openSubprocessEnv+"="+c.ordinal), c.env...)
			out, err := cmd.CombinedOutput()
			if err != nil {
				t.Errorf("%v", err)
			}
			for _, want := range c.want {
				if !strings.Contains(string(out), want) {
					t.Errorf("the program says\n%swant %q", out, want)
				}
			}
		})
	}
}
