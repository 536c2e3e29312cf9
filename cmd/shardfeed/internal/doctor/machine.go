package doctor

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/probe"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
	"github.com/shardfeed/shardfeed/internal/images"
	"github.com/shardfeed/shardfeed/internal/platform/portable"
	"github.com/shardfeed/shardfeed/trainer/ranks/launch"
)

// machine provides the system information that the doctor command examines. Tests substitute fake values.
type machine struct {
	cluster
	root        fs.FS // root file system, for reading /proc, /sys and /dev
	environ     []string
	shmBytes    int64 // the size of /dev/shm, or 0 if it is unknown
	memoryBytes int64
	build       string
	cpus        int
	hasFastJPEG bool   // whether the CPU supports the built-in fast JPEG decoder
	kernels     string // instruction set for image processing: "AVX2", "NEON" or "scalar"
	system      string // runtime.GOOS
	isPortable  bool   // whether portable fallbacks replace Linux-specific system calls
	probe       func(checkLibrary string) (probe.Result, error)
	gpus        func() ([]string, error) // returns a description of each GPU
}

func detectMachine(version string) machine {
	_, shmBytes := disk.Free("/dev/shm")
	return machine{
		cluster:     detectCluster(),
		root:        os.DirFS("/"),
		environ:     os.Environ(),
		shmBytes:    shmBytes,
		memoryBytes: mmap.Memory(),
		build:       buildInfo(version),
		cpus:        launch.CPUs(),
		hasFastJPEG: images.HasFastJPEG(),
		kernels:     images.InstructionSet(),
		system:      runtime.GOOS,
		isPortable:  portable.Enabled(),
		probe:       probe.Library,
		gpus:        probe.Inventory,
	}
}

// buildInfo returns version followed by the build tags, cgo setting and VCS revision.
func buildInfo(version string) string {
	text := version
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			if s.Key == "-tags" || s.Key == "CGO_ENABLED" || s.Key == "vcs.revision" {
				text += ", " + strings.TrimPrefix(s.Key, "-") + " " + s.Value
			}
		}
	}
	return text
}

// runChecks examines the build, CPUs, libraries, memory, GPUs and cluster environment, and returns the report
// entries.
func (m machine) runChecks() (checks []check) {
	add := func(section, name, status, found, fix string) {
		checks = append(checks, check{section, name, status, found, fix})
	}
	add("program", "build", ok, m.build, "")
	m.checkBatchTransport(add)

	add("processors", "cores", ok, fmt.Sprintf("%d of %d available to this process", m.cpus, runtime.NumCPU()), "")
	m.checkLibrary(add, "processors", "products", "to multiply matrices without a system library, set SHARDFEED_BLAS to vek or go")
	if m.system == "windows" { // no optional library can be loaded there
		m.checkImageKernels(add)
	} else {
		m.checkOptionalLibraries(add)
	}
	if m.system == "linux" {
		m.checkMemory(add)
		m.checkGPUSupport(add)
	} else {
		m.checkDesktop(add)
	}
	m.checkCluster(add)
	return checks
}

// checkOptionalLibraries adds report entries for the libraries that speed up training and image decoding.
func (m machine) checkOptionalLibraries(add addCheckFunc) {
	m.checkLibrary(add, "processors", "openblas", "OpenBLAS is optional; without it, training in Go uses built-in matrix kernels")
	m.checkImageKernels(add)
	m.checkJPEG(add)
	m.checkLibrary(add, "processors", "deflate", "libdeflate is only used for PNG files, which it decodes about three times as fast")
	m.checkLibrary(add, "processors", "webp", "libwebp is only used for WebP files, which it decodes more than twice as fast")
}

// checkDesktop adds the report entries for memory and GPUs on a system other than Linux.
func (m machine) checkDesktop(add addCheckFunc) {
	add("memory", "size", ok, disk.FormatSize(m.memoryBytes), "")
	fix := "PyTorch can still use the GPU with shardfeed's DataLoader"
	if m.system == "windows" {
		fix = "install shardfeed in WSL; " + fix
	}
	add("GPU", "gpu", missing, "training in Go on GPUs requires Linux", fix)
}

// checkBatchTransport adds a report entry that shows whether batches are passed to Python through shared memory or
// temporary files.
func (m machine) checkBatchTransport(add addCheckFunc) {
	const fallbacks = "portable: batches are stored in temporary files, and workers are spawned"
	switch {
	case m.system == "windows":
		add("program", "path", missing, "Python's Loader, Dataset and Stream require Linux or macOS", "install shardfeed in WSL")
	case !m.isPortable:
		add("program", "path", ok, "Linux: batches are stored in shared memory", "")
	case m.system == "linux":
		add("program", "path", note, fallbacks, "unset "+portable.Variable+" to use the Linux-specific implementation")
	default:
		add("program", "path", ok, fallbacks, "")
	}
}

// checkImageKernels adds a report entry for the CPU instruction set used to resize and transform images.
func (m machine) checkImageKernels(add addCheckFunc) {
	if m.kernels == "scalar" {
		add("processors", "kernels", note, "scalar", "image processing is several times as fast on CPUs with AVX2 or NEON")
		return
	}
	add("processors", "kernels", ok, m.kernels, "")
}

// checkJPEG adds report entries for the built-in JPEG decoder and libjpeg-turbo.
func (m machine) checkJPEG(add addCheckFunc) {
	if !m.hasFastJPEG {
		add("processors", "jpeg", missing, "the built-in fast decoder requires x86-64 with AVX2",
			"libjpeg-turbo is used instead if it is installed")
		m.checkLibrary(add, "processors", "turbojpeg", "libjpeg-turbo decodes JPEG files several times as fast")
		return
	}
	add("processors", "jpeg", ok, "the built-in fast decoder handles baseline and progressive JPEG", "")
	m.checkLibrary(add, "processors", "turbojpeg", "libjpeg-turbo is only needed for CMYK and unusual JPEG files; "+
		"it decodes them several times as fast, and some rare variants cannot be decoded without it")
}

// checkLibrary tries to load the named library and adds the result to the report. fix is the advice to show if
// loading fails.
func (m machine) checkLibrary(add addCheckFunc, section, name, fix string) {
	found, err := m.probe(name)
	if err != nil {
		add(section, name, missing, err.Error(), fix)
		return
	}
	add(section, name, ok, found.Version, "")
}

// checkMemory adds report entries for the amount of RAM, the locked memory limit and transparent huge pages.
func (m machine) checkMemory(add addCheckFunc) {
	fields := map[string]string{}
	for line := range strings.Lines(m.readFile("proc/meminfo")) {
		if name, value, found := strings.Cut(line, ":"); found {
			fields[name] = strings.TrimSpace(value)
		}
	}
	if fields["MemTotal"] != "" {
		add("memory", "size", ok, fmt.Sprintf("%s, %s available", fields["MemTotal"], fields["MemAvailable"]), "")
	}
	const minLockedBytes = 64 << 20
	var soft string
	if _, limits, found := strings.Cut(m.readFile("proc/self/limits"), "Max locked memory"); found {
		fmt.Sscan(limits, &soft)
	}
	limit, err := strconv.ParseUint(soft, 10, 64)
	text := fmt.Sprintf("%d KiB", limit>>10)
	switch {
	case soft == "unlimited":
		add("memory", "page-locked", ok, "no limit", "")
	case err != nil: // not Linux
	case limit < minLockedBytes:
		add("memory", "page-locked", note, "at most "+text, "NCCL requires a higher locked memory limit for InfiniBand or "+
			"RoCE; raise it with ulimit -l unlimited, LimitMEMLOCK=infinity (systemd) or --ulimit memlock=-1 (Docker)")
	default:
		add("memory", "page-locked", ok, text, "")
	}
	if huge := m.readFile("sys/kernel/mm/transparent_hugepage/enabled"); huge != "" {
		add("memory", "huge pages", ok, strings.TrimSpace(huge), "")
	}
}

// checkGPUSupport adds report entries for the NVIDIA driver, the GPUs, NCCL, cuBLAS and cuDNN.
func (m machine) checkGPUSupport(add addCheckFunc) {
	nodes, _ := fs.Glob(m.root, "dev/nvidia[0-9]*")
	driver, _, _ := strings.Cut(m.readFile("proc/driver/nvidia/version"), "\n")
	cuda, err := m.probe("cuda")
	switch {
	case err == nil:
		add("GPU", "driver", ok, cuda.Version, "")
	case driver == "" && len(nodes) == 0:
		add("GPU", "driver", missing, err.Error(), "to use NVIDIA GPUs, install driver version 520 or later with apt install "+
			"nvidia-driver (Debian) or ubuntu-drivers install (Ubuntu); containers require the NVIDIA Container Toolkit and --gpus all")
	default:
		add("GPU", "driver", missing,
			fmt.Sprintf("found kernel module %s (device nodes: %d), but cannot use libcuda.so.1: %s",
				strings.TrimSpace(driver), len(nodes), err.Error()),
			"the kernel module and libcuda.so.1 must have the same version, so reboot after a driver update; "+
				"containers require the NVIDIA Container Toolkit and --gpus all")
	}
	if list, set := m.lookupEnv("CUDA_VISIBLE_DEVICES"); set {
		add("GPU", "visible", note, fmt.Sprintf("CUDA_VISIBLE_DEVICES is %q", list), "")
	}
	var kernel probe.Result
	if len(cuda.Devices) == 0 {
		add("GPU", "gpu", missing, "no GPU is visible to this process", "")
	} else {
		kernel = m.checkDevices(add, cuda.Devices)
	}
	m.checkLibrary(add, "GPU", "nccl", "NCCL (2.19 or later) is only required for multi-GPU training in Go; "+
		"run pip install nvidia-nccl-cu12, or install libnccl2 from NVIDIA's repository")
	const cublasFix = "cuBLAS makes GPU training in Go much faster; " +
		"run pip install nvidia-cublas-cu12, or set SHARDFEED_CUBLAS to the path of libcublas.so"
	// cuBLAS may load but then fail to initialize, which can only be detected by opening a GPU.
	switch version, started := strings.CutPrefix(kernel.Version, "cuBLAS "); {
	case started:
		add("GPU", "cublas", ok, version, "")
	case kernel.Version != "":
		add("GPU", "cublas", missing, cmp.Or(kernel.Log, "matrix multiplication uses "+kernel.Version), cublasFix)
	default:
		m.checkLibrary(add, "GPU", "cublas", cublasFix)
	}
	m.checkLibrary(add, "GPU", "cudnn", "cuDNN 9 makes convolutions in Go much faster, and is required for bfloat16; "+
		"run pip install nvidia-cudnn-cu12, or set SHARDFEED_CUDNN to the path of libcudnn.so.9")
}

// checkDevices runs a test kernel and adds report entries for the named GPUs. It returns the result of the test,
// which identifies the matrix multiplication library in use.
func (m machine) checkDevices(add addCheckFunc, names []string) probe.Result {
	found := strings.Join(names, "; ")
	kernel, err := m.probe("kernel")
	if err != nil {
		add("GPU", "gpu", missing, fmt.Sprintf("%s: %v", found, err), "these kernels are only required for training in Go; "+
			"the Python loaders use the GPU through PyTorch or JAX")
	} else {
		add("GPU", "gpu", ok, found, "a test kernel ran on the first GPU; to test all GPUs, run shardfeed doctor --gpus")
	}
	lines, err := m.gpus()
	for _, line := range lines {
		add("GPU", "inventory", note, line, "")
	}
	if err != nil {
		add("GPU", "inventory", missing, err.Error(), "")
	}
	if 0 < m.shmBytes && m.shmBytes < 1<<30 {
		add("GPU", "/dev/shm", note, disk.FormatSize(m.shmBytes), "NCCL may require more shared memory to connect multiple "+
			"GPUs; use --shm-size=1g (Docker), or mount an emptyDir with medium: Memory at /dev/shm (Kubernetes)")
	}
	return kernel
}

func (m machine) readFile(name string) string {
	b, _ := fs.ReadFile(m.root, name)
	return string(b)
}

func (m machine) lookupEnv(name string) (value string, set bool) {
	for _, v := range m.environ {
		if value, found := strings.CutPrefix(v, name+"="); found {
			return value, true
		}
	}
	return "", false
}
