package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/internal/printable"
	photos "github.com/shardfeed/shardfeed/shards/images"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/ranks/launch"
)

// howToBuild builds the command with GPU support. It needs a C compiler, but no
// files from NVIDIA.
const howToBuild = `build it in the module's folder, with a C compiler:
  CGO_CFLAGS=-I$PWD/pinned/cuda/include \
  CGO_LDFLAGS="-L$PWD/pinned/cuda/stub \
    -Wl,--unresolved-symbols=ignore-in-object-files" \
  go build -tags cuda ./cmd/shardfeed`

func newDoctor() *cobra.Command {
	var asJSON, ranks bool
	var need []string
	var probe string
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Show what this machine offers for training",
		Long: `Show what this machine offers for training, and how to install what is missing:
CPUs, memory, GPUs with their driver and libraries, what a cluster says about
this process, and the cache.

With --ranks, start it as you start the training: srun shardfeed doctor --ranks.
Then the ranks connect as in a run, and compare their clocks and directories. One
rank on each machine reports.

With --need the exit status is 1 if one of the named checks is missing: gpu,
nccl, cublas, openblas or turbojpeg.`,
		Example: `  shardfeed doctor
  shardfeed doctor --need gpu,nccl --json
  mpirun -n 2 shardfeed doctor --ranks`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if probe != "" {
				return answer(os.Stdout, probe)
			}
			m := thisMachine()
			var met []check
			if ranks {
				var err error
				if met, err = m.meet(cmd.Context()); err != nil {
					return err
				}
				if m.world.LocalRank > 0 {
					return nil
				}
			}
			checks := slices.Concat(m.examine(), met, cacheChecks())
			for _, name := range need {
				if !slices.ContainsFunc(checks, func(c check) bool { return c.Name == name }) {
					return cli.Usagef("--need %s: use gpu, nccl, cublas, openblas or turbojpeg", name)
				}
			}
			if err := report(os.Stdout, checks, asJSON); err != nil {
				return err
			}
			var lacking []string
			for _, c := range checks {
				if c.Status == missing && slices.Contains(need, c.Name) {
					lacking = append(lacking, c.Name)
				}
			}
			if lacking != nil {
				return fmt.Errorf("this machine lacks %s", strings.Join(lacking, ", "))
			}
			return nil
		},
	}
	f := cmd.Flags()
	f.BoolVar(&asJSON, "json", false, "print a JSON object for each check")
	f.StringSliceVar(&need, "need", nil, "fail if one of these is missing: gpu, nccl, cublas, openblas, turbojpeg")
	f.BoolVar(&ranks, "ranks", false, "check that the ranks that a launcher has started find each other")
	f.StringVar(&probe, "probe", "", "") // for probeBy
	f.MarkHidden("probe")
	return cmd
}

// check is one result of the report.
type check struct {
	Section string `json:"section"`
	Name    string `json:"check"`
	Status  string `json:"status"`
	Found   string `json:"found"`
	Fix     string `json:"fix,omitempty"` // what it is for, and how to install it
}

const (
	ok      = "ok"
	missing = "missing"
	note    = "note"
)

func report(w io.Writer, checks []check, asJSON bool) error {
	section := ""
	for _, c := range checks {
		if asJSON {
			if err := json.NewEncoder(w).Encode(c); err != nil {
				return err
			}
			continue
		}
		if c.Section != section {
			section = c.Section
			fmt.Fprintln(w, section)
		}
		lead := fmt.Sprintf("  %-8s%-12s", c.Status, c.Name)
		for _, line := range wrap(printable.Text(c.Found), 80-len(lead)) {
			fmt.Fprintln(w, lead+line)
			lead = strings.Repeat(" ", len(lead))
		}
		for line := range strings.SplitSeq(c.Fix, "\n") {
			if strings.HasPrefix(line, " ") { // part of a command
				fmt.Fprintln(w, "          "+line)
				continue
			}
			for _, part := range wrap(line, 70) {
				fmt.Fprintln(w, "          "+part)
			}
		}
	}
	return nil
}

// wrap breaks text at spaces into lines of at most width bytes, if it can.
func wrap(text string, width int) (lines []string) {
	for word := range strings.FieldsSeq(text) {
		if last := len(lines) - 1; last >= 0 && len(lines[last])+1+len(word) <= width {
			lines[last] += " " + word
		} else {
			lines = append(lines, word)
		}
	}
	return lines
}

// machine is what the report is about. Tests make their own.
type machine struct {
	place
	root     fs.FS // /
	environ  []string
	tagged   bool // the program was built with -tags cuda
	build    string
	cpus     int
	fastJPEG bool // see images.FastBaseline
	probe    func(library string) (finding, error)
	gpus     func() ([]string, error) // a description of each GPU
}

// finding is what a library reports about itself.
type finding struct {
	Version string   `json:"version"`
	Devices []string `json:"devices,omitempty"`
	Error   string   `json:"error,omitempty"`
}

func thisMachine() machine {
	_, err := countGPUs()
	return machine{
		place: thisPlace(),
		root:  os.DirFS("/"), environ: os.Environ(), tagged: !errors.Is(err, errNoTag),
		build: buildInfo(), cpus: launch.CPUs(), fastJPEG: photos.FastBaseline(), probe: probe, gpus: inventoryLines,
	}
}

func buildInfo() string {
	text := version()
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			if s.Key == "-tags" || s.Key == "CGO_ENABLED" || s.Key == "vcs.revision" {
				text += ", " + strings.TrimPrefix(s.Key, "-") + " " + s.Value
			}
		}
	}
	return text
}

// examine runs all checks.
func (m machine) examine() (checks []check) {
	add := func(section, name, status, found, fix string) {
		checks = append(checks, check{section, name, status, found, fix})
	}
	add("program", "build", ok, m.build, "")

	add("processors", "cores", ok, fmt.Sprintf("%d of %d for this process", m.cpus, runtime.NumCPU()), "")
	m.library(add, "processors", "products", "to use no system library, set SHARDFEED_BLAS to vek or go")
	m.library(add, "processors", "openblas", "it makes training on CPUs twice as fast")
	m.jpeg(add)

	m.memory(add)
	m.gpu(add)
	m.cluster(add)
	return checks
}

// jpeg adds the checks of the decoders for JPEG files.
func (m machine) jpeg(add adder) {
	if !m.fastJPEG {
		add("processors", "jpeg", missing, "the built-in fast decoder needs x86-64 with AVX2", "libjpeg-turbo takes its place")
		m.library(add, "processors", "turbojpeg", "it decodes JPEG files several times as fast")
		return
	}
	add("processors", "jpeg", ok, "the built-in fast decoder reads baseline files, which most photos are", "")
	m.library(add, "processors", "turbojpeg", "only progressive and CMYK JPEG files need it: it decodes them several times as fast")
}

// library adds a check that loads a library.
func (m machine) library(add adder, section, name, fix string) {
	if f, err := m.probe(name); err != nil || f.Error != "" {
		add(section, name, missing, cause(f, err), fix)
	} else {
		add(section, name, ok, f.Version, "")
	}
}

func cause(f finding, err error) string {
	if err != nil {
		return err.Error()
	}
	return f.Error
}

type adder func(section, name, status, found, fix string)

func (m machine) memory(add adder) {
	fields := map[string]string{}
	for line := range strings.Lines(m.read("proc/meminfo")) {
		if name, value, found := strings.Cut(line, ":"); found {
			fields[name] = strings.TrimSpace(value)
		}
	}
	if fields["MemTotal"] != "" {
		add("memory", "size", ok, fmt.Sprintf("%s, %s available", fields["MemTotal"], fields["MemAvailable"]), "")
	}
	const enough = 64 << 20
	var soft string
	if _, limits, found := strings.Cut(m.read("proc/self/limits"), "Max locked memory"); found {
		fmt.Sscan(limits, &soft)
	}
	limit, err := strconv.ParseUint(soft, 10, 64)
	text := fmt.Sprintf("%d KiB", limit>>10)
	switch {
	case soft == "unlimited":
		add("memory", "page-locked", ok, "no limit", "")
	case err != nil: // not Linux
	case limit < enough:
		add("memory", "page-locked", note, "at most "+text, "batches beyond the limit are copied to a GPU more slowly; raise it with ulimit -l unlimited, LimitMEMLOCK=infinity (systemd) or --ulimit memlock=-1 (Docker)")
	default:
		add("memory", "page-locked", ok, text, "")
	}
	if huge := m.read("sys/kernel/mm/transparent_hugepage/enabled"); huge != "" {
		add("memory", "huge pages", ok, strings.TrimSpace(huge), "")
	}
}

// gpu adds the checks for training on GPUs.
func (m machine) gpu(add adder) {
	nodes, _ := fs.Glob(m.root, "dev/nvidia[0-9]*")
	driver, _, _ := strings.Cut(m.read("proc/driver/nvidia/version"), "\n")
	cuda, err := m.probe("cuda")
	switch {
	case err == nil && cuda.Error == "":
		add("GPU", "driver", ok, cuda.Version, "")
	case driver == "" && len(nodes) == 0:
		add("GPU", "driver", missing, cause(cuda, err), "only needed for NVIDIA GPUs, in version 520 or later: apt install nvidia-driver (Debian), ubuntu-drivers install (Ubuntu); a container needs the NVIDIA Container Toolkit and --gpus all")
	default:
		add("GPU", "driver", missing, fmt.Sprintf("the kernel has %s, device nodes: %d, but libcuda.so.1: %s", strings.TrimSpace(driver), len(nodes), cause(cuda, err)),
			"the kernel module and libcuda.so.1 must have the same version: reboot after an update; a container needs the NVIDIA Container Toolkit and --gpus all")
	}
	if !m.tagged {
		add("GPU", "program", missing, "this program was built without GPU support", howToBuild)
	}
	if list, set := m.variable("CUDA_VISIBLE_DEVICES"); set {
		add("GPU", "visible", note, fmt.Sprintf("CUDA_VISIBLE_DEVICES is %q", list), "")
	}
	switch {
	case len(cuda.Devices) == 0:
		add("GPU", "gpu", missing, "this process sees none", "")
	case !m.tagged:
		add("GPU", "gpu", missing, strings.Join(cuda.Devices, "; "), "this program can't use it")
	default:
		add("GPU", "gpu", ok, strings.Join(cuda.Devices, "; "), "")
	}
	if m.tagged && len(cuda.Devices) > 0 {
		lines, err := m.gpus()
		for _, line := range lines {
			add("GPU", "inventory", note, line, "")
		}
		if err != nil {
			add("GPU", "inventory", missing, err.Error(), "")
		}
	}
	m.library(add, "GPU", "nccl", "only needed for several GPUs, in version 2.19 or later: pip install nvidia-nccl-cu12 and set SHARDFEED_NCCL to its libnccl.so.2, or install libnccl2 from NVIDIA's repository")
	m.library(add, "GPU", "cublas", "makes training on a GPU much faster: pip install nvidia-cublas-cu12 and set SHARDFEED_CUBLAS to its libcublas.so.12, or install the CUDA toolkit")
}

func (m machine) read(name string) string {
	b, _ := fs.ReadFile(m.root, name)
	return string(b)
}

func (m machine) variable(name string) (value string, set bool) {
	for _, v := range m.environ {
		if value, set = strings.CutPrefix(v, name+"="); set {
			return value, true
		}
	}
	return "", false
}

// probe loads a library in another process, since a broken library may hang or
// crash.
func probe(library string) (finding, error) {
	self, err := os.Executable()
	if err != nil {
		return finding{}, err
	}
	return probeBy(self, library)
}

func probeBy(program, library string) (f finding, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	out, err := exec.CommandContext(ctx, program, "doctor", "--probe", library).CombinedOutput()
	if ctx.Err() != nil {
		return f, errors.New("loading it hangs")
	}
	if err == nil {
		err = json.Unmarshal(out, &f)
	}
	if err != nil {
		return f, fmt.Errorf("loading it ends the program: %w: %s", err, strings.TrimSpace(string(out)))
	}
	return f, nil
}

// answer runs in the other process.
func answer(w io.Writer, library string) (err error) {
	var f finding
	switch library {
	case "products": // the library that multiplies matrices
		err, f.Version = nn.SetBLAS(os.Getenv("SHARDFEED_BLAS"), 1), nn.BLAS()
	case "openblas":
		err, f.Version = nn.SetBLAS("openblas", 1), nn.BLAS()
	case "turbojpeg":
		f.Version, err = photos.Library()
	default:
		f, err = inspectLibrary(library)
	}
	if err != nil {
		f.Error = err.Error()
	}
	return json.NewEncoder(w).Encode(f)
}
