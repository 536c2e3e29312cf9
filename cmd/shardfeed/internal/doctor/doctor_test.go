package doctor

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/probe"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// fakeProbeResult is the simulated result of probing a shared library.
type fakeProbeResult struct {
	Version string
	Devices []string
	Error   string
}

// fakeMachine returns a simulated machine with the given files, shared libraries and environment variables.
func fakeMachine(files map[string]string, libraries map[string]fakeProbeResult, environ ...string) machine {
	root := fstest.MapFS{}
	for name, text := range files {
		root[name] = &fstest.MapFile{Data: []byte(text)}
	}
	return machine{
		root: root, environ: environ, build: "v1", cpus: 2, system: "linux", memoryBytes: 16e9,
		gpus: func() ([]string, error) { return []string{"GPU 0: H200"}, nil },
		probe: func(name string) (probe.Result, error) {
			f, ok := libraries[name]
			if !ok {
				f.Error = name + " is not installed"
			}
			found := probe.Result{Version: f.Version, Devices: f.Devices}
			if f.Error != "" {
				return found, errors.New(f.Error)
			}
			return found, nil
		},
	}
}

// withCluster returns a copy of m with its cluster information set to p.
func (m machine) withCluster(p cluster) machine {
	m.cluster = p
	return m
}

func TestDoctorReportForSimulatedMachines(t *testing.T) {
	h200 := fakeProbeResult{Version: "CUDA 12.4", Devices: []string{"NVIDIA H200"}}
	locked := func(soft string) map[string]string {
		return map[string]string{"proc/self/limits": "Limit                     Soft Limit           Hard Limit           Units     \n" +
			"Max locked memory         " + soft + "              unlimited            bytes     \nMax address space         1    1     bytes\n"}
	}
	withAVX2 := fakeMachine(nil, nil)
	withAVX2.hasFastJPEG = true
	on := func(system, kernels string, isPortable bool) machine {
		m := fakeMachine(nil, nil)
		m.system, m.kernels, m.isPortable = system, kernels, isPortable
		return m
	}
	container := fakeMachine(nil, map[string]fakeProbeResult{"cuda": h200})
	container.shmBytes = 64 << 20
	module := map[string]string{"proc/driver/nvidia/version": "NVRM version: 470.1\nGCC", "dev/nvidia0": "", "proc/meminfo": "MemTotal:  16 kB\nMemAvailable: 8 kB\n"}
	for _, c := range []struct {
		name string
		machine
		want []string
	}{
		{"a laptop", fakeMachine(nil, nil), []string{
			"missing openblas openblas is not installed", "OpenBLAS is optional", "missing turbojpeg turbojpeg is not installed", "decodes JPEG files", "missing jpeg",
			"missing deflate deflate is not installed", "only used for PNG files", "missing webp webp is not installed", "only used for WebP files",
			"missing driver cuda is not installed", "to use NVIDIA GPUs",
			"missing gpu no GPU is visible to this process", "missing nccl", "nvidia-nccl-cu12", "missing cublas", "SHARDFEED_CUBLAS",
			"ok cores 2 of",
		}},
		{"Linux", on("linux", "AVX2", false), []string{"ok path Linux", "ok kernels AVX2"}},
		{"Linux like a Mac", on("linux", "scalar", true), []string{"note path portable", "unset SHARDFEED_PORTABLE", "note kernels scalar"}},
		{"a Mac", on("darwin", "NEON", true), []string{"ok path portable", "ok kernels NEON", "ok size 16 GB", "missing turbojpeg", "GPUs requires Linux"}},
		{"Windows", on("windows", "AVX2", true), []string{"missing path", "WSL", "ok size 16 GB", "GPUs requires Linux"}},
		{"AVX2 without libjpeg-turbo", withAVX2, []string{"ok jpeg the built-in fast decoder", "only needed for CMYK and unusual JPEG files"}},
		{"a GPU that runs no kernel", fakeMachine(module, map[string]fakeProbeResult{"cuda": h200, "products": {Version: "openblas 0.3.21 (Zen)"}, "openblas": {Version: "OpenBLAS 0.3.21"}}), []string{
			"ok products openblas 0.3.21 (Zen)", "ok openblas OpenBLAS 0.3.21", "ok size 16 kB, 8 kB available",
			"ok driver CUDA 12.4", "missing gpu NVIDIA H200: kernel is not installed", "only required for training in Go",
		}},
		{"a GPU machine", fakeMachine(module, map[string]fakeProbeResult{"cuda": h200, "nccl": {Version: "2.21.5"}, "kernel": {Version: "cuBLAS 12.4"}}, "CUDA_VISIBLE_DEVICES=0"), []string{
			"ok gpu NVIDIA H200", "note inventory GPU 0: H200", "ok nccl 2.21.5", "ok cublas 12.4", `CUDA_VISIBLE_DEVICES is "0"`,
		}},
		{"a small /dev/shm", container, []string{"note /dev/shm", "--shm-size=1g"}},
		{"a cuBLAS that loads but doesn't start", fakeMachine(module, map[string]fakeProbeResult{"cuda": h200, "kernel": {Version: "a plain kernel"}, "cublas": {Version: "13.1"}}), []string{"missing cublas matrix multiplication uses a plain kernel"}},
		{"an old driver", fakeMachine(module, map[string]fakeProbeResult{"cuda": {Version: "CUDA 11.4", Error: "it supports CUDA 11.4, but 11.8 is needed: update the driver"}}), []string{
			"missing driver found kernel module NVRM version: 470.1 (device nodes: 1), but cannot use libcuda.so.1: it supports CUDA 11.4, but 11.8 is needed", "missing gpu no GPU is visible to this process",
		}},
		{"a container without the toolkit", fakeMachine(map[string]string{"proc/driver/nvidia/version": "NVRM 580"}, nil), []string{
			"missing driver found kernel module NVRM 580 (device nodes: 0), but cannot use libcuda.so.1: cuda is not installed", "--gpus all",
		}},
		{"an old NCCL", fakeMachine(module, map[string]fakeProbeResult{"cuda": h200, "nccl": {Error: "version 2.10.3 is too old"}}), []string{"missing nccl version 2.10.3 is too old", "2.19 or later"}},
		{"a high limit", fakeMachine(locked("1073741824"), nil), []string{"ok page-locked 1048576 KiB"}},
		{"no limit", fakeMachine(locked("unlimited"), nil), []string{"ok page-locked no limit"}},
		{"a low limit", fakeMachine(locked("65536"), nil), []string{"note page-locked at most 64 KiB", "LimitMEMLOCK=infinity"}},
		{"a cluster", fakeMachine(nil, nil, "RANK=3", "SLURM_PROCID=3", "HOME=/root"), []string{"note variables RANK=3 SLURM_PROCID=3"}},
		{"no cluster", fakeMachine(nil, nil), []string{"ok launcher none detected; shardfeed train would start its own ranks", "missing mpirun not installed"}},
		{"Slurm", fakeMachine(nil, nil, "SLURM_JOB_ID=7", "SLURM_JOB_NODELIST=n[1-2]").withCluster(cluster{
			world: rendezvous.World{Rank: 3, Size: 4, LocalRank: 1, LocalSize: 2}, rankVariable: "SLURM_PROCID=3", host: "n2", dir: "/home/a", isSharedDir: true, mpirun: "mpirun (Open MPI) 4.1.4",
		}), []string{"ok scheduler Slurm, job 7 on n[1-2]", "ok launcher this is rank 3 of 4 (SLURM_PROCID=3), with 2 running on n2", "ok mpirun mpirun (Open MPI) 4.1.4", "ok directory /home/a is on a network file system"}},
		{"a pod without variables", fakeMachine(nil, nil, "KUBERNETES_SERVICE_HOST=10.0.0.1").withCluster(cluster{worldErr: errors.New("WORLD_SIZE is not set"), host: "train-0", dir: "/"}), []string{
			"ok scheduler Kubernetes, pod train-0", "missing launcher WORLD_SIZE is not set", "ok directory / is not on a known network file system",
		}},
	} {
		var b bytes.Buffer
		if err := printReport(&b, c.runChecks(), false); err != nil {
			t.Error(err)
		}
		if c.system != "linux" && strings.Contains(b.String(), "apt install") {
			t.Errorf("%s: the report recommends apt:\n%s", c.name, &b)
		}
		for _, want := range c.want {
			if !strings.Contains(strings.Join(strings.Fields(b.String()), " "), want) {
				t.Errorf("%s: no %q in the report:\n%s", c.name, want, &b)
			}
		}
	}
}

func TestCompareRanksReportsClockSkewAndFileAccess(t *testing.T) {
	good := peer{Host: "n1", Sees: true}
	for _, c := range []struct {
		other  peer
		cannot error
		want   []string
	}{
		{peer{Host: "n2", Sees: true, clockSkew: time.Millisecond}, nil, []string{"ok connected all 3, on n1, n2; rank 0 listens on n1:7", "ok clocks", "ok files all ranks can see files that rank 0 writes to /a"}},
		{peer{Host: "n2", clockSkew: 3 * time.Minute}, nil, []string{"note clocks the clocks of rank 2 (n2) and rank 0 differ by 3m0s", "note files rank 2 (n2) cannot see files that rank 0 writes to /a"}},
		{peer{Host: "n1"}, errors.New("read-only"), []string{"all 3, on n1;", "note files rank 0 cannot write to its working directory: read-only"}},
	} {
		var b bytes.Buffer
		if err := printReport(&b, compareRanks([]peer{good, good, c.other}, "n1:7", "/a", c.cannot), false); err != nil {
			t.Error(err)
		}
		for _, want := range c.want {
			if !strings.Contains(strings.Join(strings.Fields(b.String()), " "), want) {
				t.Errorf("no %q in the report:\n%s", want, &b)
			}
		}
	}
}
