package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/cudasim"
)

const (
	simulatorSource = "../../internal/cudasim/src"
	kernelsPTX      = "../../trainer/cuda/internal/kernels/float32.ptx"
	bfloat16PTX     = "../../trainer/cuda/internal/kernels/bfloat16.ptx"
)

// copyWithReplacements copies file into dir, applying the old, new string pairs to its contents, and returns the path
// of the copy.
func copyWithReplacements(t *testing.T, dir, file string, pairs ...string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(pairs); i += 2 {
		if !strings.Contains(string(text), pairs[i]) {
			t.Fatalf("%s no longer has %q", file, pairs[i])
		}
	}
	path := filepath.Join(dir, filepath.Base(file))
	if err := os.WriteFile(path, []byte(strings.NewReplacer(pairs...).Replace(string(text))), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// buildFaultyGPULibraries builds simulated CUDA driver and NCCL libraries in which environment variables can inject
// faults. It returns the environment settings that make a process load these libraries.
func buildFaultyGPULibraries(t *testing.T) []string {
	t.Helper()
	dir := t.TempDir()
	const copies, sums, starts, launches = "memcpy(o->to, o->from, o->bytes);", "((float *)to)[i] = sum;", "\t\tread_settings();", "case CALL:"
	compile := func(library string, args ...string) {
		args = append(args, "-w", "-O1", "-fPIC", "-shared", "-I../../pinned/cuda/include", "-I"+simulatorSource, "-o", filepath.Join(dir, library), "-Wl,-soname,"+library)
		if out, err := exec.Command("gcc", args...).CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	}
	compile("libcuda.so.1", simulatorSource+"/memory.c", simulatorSource+"/graphs.c",
		copyWithReplacements(t, dir, simulatorSource+"/driver.c", starts, starts+`if (getenv("STARTS")) write(open(getenv("STARTS"), O_WRONLY | O_APPEND), "x", 1);`),
		copyWithReplacements(t, dir, simulatorSource+"/streams.c",
			copies, copies+`if (getenv("BAD_COPY") && o->bytes > 5000000 && strstr(o->what, "HtoD")) ((char *)o->to)[5000000] ^= 1;`,
			launches, launches+`if (getenv("TRACE")) dprintf(2, "ran %s\n", o->what);`))
	compile("libnccl.so.2",
		copyWithReplacements(t, dir, simulatorSource+"/ncclsim.c", sums, `if (i == 5000 && c->rank == 1 && getenv("BAD_SUM")) sum++;`+sums),
		filepath.Join(dir, "libcuda.so.1"))
	return []string{"LD_LIBRARY_PATH=" + dir + ":" + os.Getenv("LD_LIBRARY_PATH"), "SHARDFEED_NCCL=" + filepath.Join(dir, "libnccl.so.2")}
}

func TestDoctorDetectsGPUFaults(t *testing.T) {
	t.Parallel()
	if !cudasim.Present() {
		t.Skip("it needs the simulated driver")
	}
	machine := buildFaultyGPULibraries(t)
	with := func(variables ...string) []string { return append(variables, machine...) }

	t.Run("a driver that pins nothing fails", func(t *testing.T) {
		out, stderr, status := runShardfeed(t, with("SIM_DEVICES=1", "SIM_PINNABLE=0"), "doctor", "--gpus")
		if status == 0 || !strings.Contains(out+stderr, "bytes of page-locked host memory") || strings.Contains(out, "from pinned memory") {
			t.Errorf("status %d, want a failure to allocate page-locked memory:\n%s%s", status, out, stderr)
		}
	})

	t.Run("a healthy machine passes, and runs every kernel", func(t *testing.T) {
		out, stderr, status := runShardfeed(t, with("SIM_DEVICES=2", "TRACE=1"), "doctor", "--gpus", "--json")
		passed := map[string]int{}
		for line := range strings.Lines(out) {
			var c struct {
				Check, Status string
				Speeds        map[string]float64
			}
			err := json.Unmarshal([]byte(line), &c)
			isNoteAboutCPUs := c.Check == "cpus" && c.Status == "note" // the test itself may be bound to a core
			if err != nil || c.Status != "ok" && !isNoteAboutCPUs {
				t.Errorf("%s: %v", line, err)
			}
			if (c.Check == "copy" || c.Check == "all-reduce") && c.Speeds["bytes_per_second"] <= 0 {
				t.Errorf("no speed in %s", line)
			}
			passed[c.Check]++
		}
		want := map[string]int{"device": 2, "cpus": 2, "copy": 2, "overlap": 2, "kernels": 2, "all-reduce": 1, "training": 1}
		if status != 0 || !maps.Equal(passed, want) {
			t.Errorf("status %d\n%s", status, out)
		}
		ptx, err := os.ReadFile(kernelsPTX)
		more, moreErr := os.ReadFile(bfloat16PTX)
		entries := regexp.MustCompile(`\.entry (\w+)`).FindAllStringSubmatch(string(ptx)+string(more), -1)
		if err != nil || moreErr != nil || len(entries) == 0 {
			t.Fatal("no kernels:", err, moreErr)
		}
		for _, entry := range entries {
			if !strings.Contains(stderr, " "+entry[1]+"\n") {
				t.Errorf("the kernel %s hasn't run <- add it to package selftest", entry[1])
			}
		}
	})

	t.Run("the driver starts only when needed", func(t *testing.T) {
		for arg, want := range map[string]string{"--help": "", "doctor": "xx"} {
			file := filepath.Join(t.TempDir(), "starts")
			if err := os.WriteFile(file, nil, 0o600); err != nil {
				t.Fatal(err)
			}
			runShardfeed(t, with("SIM_DEVICES=2", "STARTS="+file), arg)
			if got, err := os.ReadFile(file); string(got) != want {
				t.Errorf("%s starts it %d times, want %d: %v", arg, len(got), len(want), err)
			}
		}
	})

	t.Run("a wrong instruction", func(t *testing.T) {
		ptx, err := os.ReadFile(kernelsPTX)
		if err != nil {
			t.Fatal(err)
		}
		// Training does not use the gemm kernel when cuBLAS is available.
		_, gemm, _ := strings.Cut(string(ptx), ".entry gemm(")
		before, _, _ := strings.Cut(gemm, "add.f32")
		cmd := exec.Command("../../internal/cudasim/run", "shardfeed", "doctor", "--gpus")
		cmd.Env = append(os.Environ(), "SIM_DEVICES=1", "SIM_PTX="+copyWithReplacements(t, t.TempDir(), kernelsPTX, before+"add.f32", before+"sub.f32"))
		out, err := cmd.CombinedOutput()
		if cmd.ProcessState.ExitCode() != 1 || !strings.Contains(string(out), "unfold and gemm failed: mismatch at index 0") {
			t.Errorf("%v\n%s", err, out)
		}
	})

	noPTX := []string{"SIM_FAIL=cuModuleLoadData@1=218"}
	for _, c := range []struct {
		name   string
		gpus   int
		env    []string
		args   string
		status int
		want   string
	}{
		{"a corrupted copy", 1, with("BAD_COPY=1"), "doctor --gpus", 1, "copy: data was corrupted while being copied to the GPU and back"},
		{"a wrong sum on one rank", 2, with("BAD_SUM=1"), "doctor --gpus", 1, "on rank 1: all-reduce returned an incorrect sum: mismatch at index 5000: got 1834 on the GPU, but 1833"},
		{"a rank dies", 2, []string{"SIM_NCCL_FAIL=ncclAllReduce@1=-9"}, "doctor --gpus", 1, "killed"},
		{"no GPU", 0, nil, "doctor --gpus", 1, "no GPU is visible"},
		{"no NCCL", 2, []string{"SHARDFEED_NCCL=/nowhere"}, "doctor --gpus", 1, "cannot load the NCCL library"},
		{"MIG instances of one GPU make one rank, which needs no library", 2, []string{"SIM_MIG=1", "SHARDFEED_NCCL=/nowhere", "SHARDFEED_CUBLAS=none"}, "doctor --gpus", 0, "ok training"},
		{"under a launcher", 2, nil, "launch --nproc 2 -- shardfeed doctor --gpus", 0, "2 GPUs sum"},
		{"no kernel loads", 2, noPTX, "doctor --gpus", 1, "PTX"},
		{"plain doctor loads a kernel", 1, noPTX, "doctor --need gpu", 1, "PTX"},
		{"plain doctor finds all", 2, nil, "doctor --need gpu,nccl,cublas", 0, "ok cublas 12.4"},
		{"plain doctor finds cuDNN", 1, nil, "doctor --need cudnn", 0, "ok cudnn 9."},
		{"a V100", 1, []string{"SIM_CAPABILITY=70"}, "doctor --gpus", 0, "bfloat16 was not tested: gpu: the precision bfloat16 requires compute capability 8.0"},
		{"no cuDNN", 1, []string{"SHARDFEED_CUDNN=none"}, "doctor --gpus", 0, "all results in float32, tf32 match the CPU"},
		{"cuDNN refuses some shapes", 1, []string{"SIM_CUDNN_REFUSE=strided"}, "doctor --gpus", 0, "all results in float32, tf32, bfloat16 match the CPU"},
		{"a wrong path of cuBLAS", 1, []string{"SHARDFEED_CUBLAS=/nowhere"}, "doctor --need cublas", 1, "/nowhere"},
	} {
		t.Run(c.name, func(t *testing.T) {
			out, stderr, status := runShardfeed(t, append(c.env, fmt.Sprint("SIM_DEVICES=", c.gpus)), strings.Fields(c.args)...)
			if strings.Contains(out, "not all ranks joined") {
				t.Errorf("a rank has waited for one that had ended:\n%s", out)
			}
			if status != c.status || !strings.Contains(strings.Join(strings.Fields(out+stderr), " "), c.want) {
				t.Errorf("status %d, want %d and %q\n%s%s", status, c.status, c.want, out, stderr)
			}
		})
	}
}
