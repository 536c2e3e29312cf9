// Package compare runs shardfeed on Linux and under Wine, and compares the results. With -short, it checks only the
// rows and a few training steps.
package compare

import (
	"bytes"
	"errors"
	"fmt"
	"image"
	"image/png"
	"log"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// root is the absolute path of the repository, and binDir that of a temporary directory for the built programs.
var root, binDir string

func TestMain(m *testing.M) {
	var absErr, dirErr error
	root, absErr = filepath.Abs("../../..")
	binDir, dirErr = os.MkdirTemp("", "wine-programs")
	if err := errors.Join(absErr, dirErr); err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(binDir)
	m.Run()
}

// A system runs one build of a program, with a cache of its own.
type system struct {
	name, program, cache string
	wrapper              string // a script in the repository that starts the program, or ""
}

// builds maps the path of each program to a function that builds it once.
var builds sync.Map

// bothSystems builds the Go program in the directory dir of the repository for Linux and for Windows.
func bothSystems(t *testing.T, dir string) (linux, windows system) {
	t.Helper()
	needs.Program(t, "wine")
	build := func(goos, suffix, wrapper string) system {
		program := filepath.Join(binDir, filepath.Base(dir)+suffix)
		once, _ := builds.LoadOrStore(program, sync.OnceValue(func() error {
			cmd := exec.Command("go", "build", "-o", program, dir)
			cmd.Dir, cmd.Env = root, append(os.Environ(), "GOOS="+goos)
			if out, err := cmd.CombinedOutput(); err != nil {
				return fmt.Errorf("%v: %w\n%s", cmd, err, out)
			}
			return nil
		}))
		must(t, once.(func() error)())
		return system{goos, program, t.TempDir(), wrapper}
	}
	return build("linux", "", ""), build("windows", ".exe", ".ci/wine/run")
}

// path returns the absolute Linux path name as a user of the system would type it.
func (s system) path(name string) string {
	if s.name == "linux" {
		return name
	}
	return "Z:" + strings.ReplaceAll(name, "/", `\`)
}

// command returns a command that runs the program in the directory dir.
func (s system) command(dir string, args ...string) *exec.Cmd {
	cmd := exec.Command(s.program, args...)
	if s.wrapper != "" {
		cmd = exec.Command(filepath.Join(root, s.wrapper), append([]string{s.program}, args...)...)
	}
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "SHARDFEED_CACHE="+s.path(s.cache))
	return cmd
}

// try runs the program, and returns its standard output. The error includes its standard error.
func (s system) try(dir string, args ...string) (string, error) {
	cmd := s.command(dir, args...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %q: %w\n%s", s.name, args, err, &stderr)
	}
	return string(out), err
}

func (s system) run(t *testing.T, dir string, args ...string) string {
	t.Helper()
	out, err := s.try(dir, args...)
	must(t, err)
	return out
}

// inBothDirections calls test twice: with Linux as the first system, and with Windows.
func inBothDirections(t *testing.T, program string, test func(t *testing.T, first, second system)) {
	linux, windows := bothSystems(t, program)
	t.Run("from Linux", func(t *testing.T) { test(t, linux, windows) })
	t.Run("from Windows", func(t *testing.T) { test(t, windows, linux) })
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func writeFile(t *testing.T, name string, content []byte) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(name), 0o777), os.WriteFile(name, content, 0o666))
}

// writeDatasets returns a directory that contains the image folder "photos" and the Hive-partitioned table "table".
// Their directories 1 and 10 are in a different order if the separator is a backslash.
func writeDatasets(t *testing.T) string {
	dir, random := t.TempDir(), rand.New(rand.NewPCG(1, 2))
	for _, class := range []string{"1", "10", "2", "Ünï cödé"} {
		rows := "x,text\n"
		for i := range 16 {
			picture := image.NewGray(image.Rect(0, 0, 8, 8))
			for k := range picture.Pix {
				picture.Pix[k] = byte(random.Uint32())
			}
			var file bytes.Buffer
			must(t, png.Encode(&file, picture))
			writeFile(t, filepath.Join(dir, "photos", class, fmt.Sprint(i, ".png")), file.Bytes())
			rows += fmt.Sprintf("%d,row %d of %s\n", random.Uint32(), i, class)
		}
		writeFile(t, filepath.Join(dir, "table", "key="+class, "part.csv"), []byte(rows))
	}
	return dir
}
