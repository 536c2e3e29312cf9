package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// fakeMachine returns a machine with these files and libraries.
func fakeMachine(files map[string]string, libraries map[string]finding, tagged bool, environ ...string) machine {
	root := fstest.MapFS{}
	for name, text := range files {
		root[name] = &fstest.MapFile{Data: []byte(text)}
	}
	return machine{
		root: root, environ: environ, tagged: tagged, build: "v1", cpus: 2,
		gpus: func() ([]string, error) { return []string{"GPU 0: H200"}, nil },
		probe: func(name string) (finding, error) {
			f, ok := libraries[name]
			if !ok {
				return f, errors.New(name + " is not installed")
			}
			return f, nil
		},
	}
}

// at returns m in another place.
func (m machine) at(p place) machine {
	m.place = p
	return m
}

func TestDoctorExamines(t *testing.T) {
	h200 := finding{Version: "CUDA 12.4", Devices: []string{"NVIDIA H200"}}
	locked := func(soft string) map[string]string {
		return map[string]string{"proc/self/limits": "Limit                     Soft Limit           Hard Limit           Units     \n" +
			"Max locked memory         " + soft + "              unlimited            bytes     \nMax address space         1    1     bytes\n"}
	}
	withAVX2 := fakeMachine(nil, nil, false)
	withAVX2.fastJPEG = true
	module := map[string]string{"proc/driver/nvidia/version": "NVRM version: 470.1\nGCC", "dev/nvidia0": "", "proc/meminfo": "MemTotal:  16 kB\nMemAvailable: 8 kB\n"}
	for _, c := range []struct {
		name string
		machine
		want []string
	}{
		{"a laptop", fakeMachine(nil, nil, false), []string{
			"missing openblas openblas is not installed", "twice as fast", "missing turbojpeg turbojpeg is not installed", "decodes JPEG files", "missing jpeg",
			"missing driver cuda is not installed", "only needed for NVIDIA GPUs",
			"missing program this program was built without GPU support", "go build -tags cuda ./cmd/shardfeed", "missing gpu this process sees none", "missing nccl", "nvidia-nccl-cu12", "missing cublas", "SHARDFEED_CUBLAS",
			"ok cores 2 of",
		}},
		{"AVX2 without libjpeg-turbo", withAVX2, []string{"ok jpeg the built-in fast decoder", "only progressive and CMYK JPEG files need it"}},
		{"a GPU, and the default build", fakeMachine(module, map[string]finding{"cuda": h200, "products": {Version: "openblas 0.3.21 (Zen)"}, "openblas": {Version: "OpenBLAS 0.3.21"}}, false), []string{
			"ok products openblas 0.3.21 (Zen)", "ok openblas OpenBLAS 0.3.21", "ok size 16 kB, 8 kB available",
			"ok driver CUDA 12.4", "missing gpu NVIDIA H200", "built without GPU support", "go build -tags cuda ./cmd/shardfeed",
		}},
		{"a GPU machine", fakeMachine(module, map[string]finding{"cuda": h200, "nccl": {Version: "2.21.5"}, "cublas": {Version: "12.4"}}, true, "CUDA_VISIBLE_DEVICES=0"), []string{
			"ok gpu NVIDIA H200", "note inventory GPU 0: H200", "ok nccl 2.21.5", "ok cublas 12.4", `CUDA_VISIBLE_DEVICES is "0"`,
		}},
		{"an old driver", fakeMachine(module, map[string]finding{"cuda": {Version: "CUDA 11.4", Error: "it supports CUDA 11.4, but 11.8 is needed: update the driver"}}, true), []string{
			"missing driver the kernel has NVRM version: 470.1, device nodes: 1, but libcuda.so.1: it supports CUDA 11.4, but 11.8 is needed", "missing gpu this process sees none",
		}},
		{"a container without the toolkit", fakeMachine(map[string]string{"proc/driver/nvidia/version": "NVRM 580"}, nil, true), []string{
			"missing driver the kernel has NVRM 580, device nodes: 0, but libcuda.so.1: cuda is not installed", "--gpus all",
		}},
		{"an old NCCL", fakeMachine(module, map[string]finding{"cuda": h200, "nccl": {Error: "version 2.10.3 is too old"}}, true), []string{"missing nccl version 2.10.3 is too old", "2.19 or later"}},
		{"a high limit", fakeMachine(locked("1073741824"), nil, false), []string{"ok page-locked 1048576 KiB"}},
		{"no limit", fakeMachine(locked("unlimited"), nil, false), []string{"ok page-locked no limit"}},
		{"a low limit", fakeMachine(locked("65536"), nil, false), []string{"note page-locked at most 64 KiB", "LimitMEMLOCK=infinity"}},
		{"a cluster", fakeMachine(nil, nil, false, "RANK=3", "SLURM_PROCID=3", "HOME=/root"), []string{"note variables RANK=3 SLURM_PROCID=3"}},
		{"no cluster", fakeMachine(nil, nil, false), []string{"ok launcher none: train would start ranks on this machine", "missing mpirun it is not installed"}},
		{"Slurm", fakeMachine(nil, nil, false, "SLURM_JOB_ID=7", "SLURM_JOB_NODELIST=n[1-2]").at(place{
			world: rendezvous.World{Rank: 3, Size: 4, LocalRank: 1, LocalSize: 2}, variable: "SLURM_PROCID=3", host: "n2", dir: "/home/a", shared: true, mpirun: "mpirun (Open MPI) 4.1.4",
		}), []string{"ok scheduler Slurm, job 7 on n[1-2]", "ok launcher this is rank 3 of 4 (SLURM_PROCID=3); 2 of them are on n2", "ok mpirun mpirun (Open MPI) 4.1.4", "ok directory /home/a is on a network file system"}},
		{"a pod without variables", fakeMachine(nil, nil, false, "KUBERNETES_SERVICE_HOST=10.0.0.1").at(place{err: errors.New("WORLD_SIZE is not set"), host: "train-0", dir: "/"}), []string{
			"ok scheduler Kubernetes, pod train-0", "missing launcher WORLD_SIZE is not set", "ok directory / is on no known network file system",
		}},
	} {
		var b bytes.Buffer
		if err := report(&b, c.examine(), false); err != nil {
			t.Error(err)
		}
		for _, want := range c.want {
			if !strings.Contains(strings.Join(strings.Fields(b.String()), " "), want) {
				t.Errorf("%s: no %q in the report:\n%s", c.name, want, &b)
			}
		}
	}
}

func TestCompareRanks(t *testing.T) {
	good := peer{Host: "n1", Sees: true}
	for _, c := range []struct {
		other  peer
		cannot error
		want   []string
	}{
		{peer{Host: "n2", Sees: true, off: time.Millisecond}, nil, []string{"ok connected all 3, on n1, n2; rank 0 listens on n1:7", "ok clocks", "ok files all ranks see what rank 0 writes to /a"}},
		{peer{Host: "n2", off: 3 * time.Minute}, nil, []string{"note clocks rank 2 (n2) and rank 0 differ by 3m0s", "note files rank 2 (n2) doesn't see what rank 0 writes to /a"}},
		{peer{Host: "n1"}, errors.New("read-only"), []string{"all 3, on n1;", "note files rank 0 can't write to its working directory: read-only"}},
	} {
		var b bytes.Buffer
		if err := report(&b, compareRanks([]peer{good, good, c.other}, "n1:7", "/a", c.cannot), false); err != nil {
			t.Error(err)
		}
		for _, want := range c.want {
			if !strings.Contains(strings.Join(strings.Fields(b.String()), " "), want) {
				t.Errorf("no %q in the report:\n%s", want, &b)
			}
		}
	}
}

func TestDoctor(t *testing.T) {
	doctor := func(args ...string) (string, int) {
		out, err := exec.Command("shardfeed", append([]string{"doctor"}, args...)...).CombinedOutput()
		status := new(exec.ExitError)
		if err != nil && !errors.As(err, &status) {
			t.Fatal(err)
		}
		if err == nil {
			return string(out), 0
		}
		return string(out), status.ExitCode()
	}
	out, status := doctor("--json")
	if status != 0 {
		t.Errorf("status %d\n%s", status, out)
	}
	names := map[string]string{}
	for line := range strings.Lines(out) {
		var c check
		if err := json.Unmarshal([]byte(line), &c); err != nil {
			t.Errorf("%q: %v", line, err)
		}
		names[c.Name] = c.Status
	}
	for _, name := range []string{"build", "cores", "openblas", "turbojpeg", "driver", "gpu", "nccl", "cublas"} {
		if names[name] == "" {
			t.Errorf("there is no line about %s in\n%s", name, out)
		}
	}
	if out, status := doctor("--need", "gpu,nccl"); (status == 0) != (names["gpu"] == ok && names["nccl"] == ok) || status == 1 && !strings.Contains(out, "this machine lacks ") {
		t.Errorf("--need: status %d\n%s", status, out)
	}
	if out, status := doctor("--need", "luck"); status != 2 || !strings.Contains(out, "use gpu, nccl, cublas, openblas or turbojpeg") {
		t.Errorf("--need luck: status %d\n%s", status, out)
	}
	if runtime.GOOS == "linux" {
		t.Setenv("SHARDFEED_NCCL", "libc.so.6")
		if out, _ := doctor(); !strings.Contains(out, "missing nccl") || !strings.Contains(out, "ncclGetVersion") {
			t.Errorf("if SHARDFEED_NCCL is another library:\n%s", out)
		}
	}
}

// A library that crashes the probing process is reported.
func TestProbeBy(t *testing.T) {
	if f, err := probeBy("rank", "nothing"); err == nil || !strings.Contains(err.Error(), "loading it ends the program") {
		t.Errorf("%+v, %v", f, err)
	}
	if f, err := probeBy("shardfeed", "nothing"); err != nil || !strings.Contains(f.Error, `"nothing"`) && !strings.Contains(f.Error, "can't load libraries") {
		t.Errorf("%+v, %v", f, err)
	}
}
