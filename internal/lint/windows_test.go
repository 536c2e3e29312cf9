package lint

import (
	"go/build"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
)

// windowsRules lists calls that compile on Windows, but do the wrong thing there.
var windowsRules = []struct {
	dirs, call *regexp.Regexp
	advice     string
}{
	{
		regexp.MustCompile(`^(shards|pipeline|internal/(storage|engine)|internal/files/(cachedir|owned))(/|$)`),
		regexp.MustCompile(`filepath\.(Abs|Clean|Dir|FromSlash|Join|Rel|Separator)\b`),
		"it puts backslashes into names, which changes labels and the order of rows; use package slashpath",
	},
	{
		regexp.MustCompile(`^(shards|pipeline|trainer|cmd|internal/(storage|engine)|internal/files/(atomicdir|cachedir|owned))(/|$)`),
		regexp.MustCompile(`os\.Rename\b`),
		"it fails while another program briefly has the file open; use disk.Rename",
	},
	{
		regexp.MustCompile(``),
		regexp.MustCompile(`errors\.Is\(\w+, syscall\.E\w+`),
		"it never matches the error codes of Windows; use fault.Is",
	},
}

func TestCallsWorkOnWindows(t *testing.T) {
	windows := build.Default
	windows.GOOS = "windows"
	for _, s := range parseSources(t) {
		isBuilt, err := windows.MatchFile(filepath.Join("..", "..", s.pkg), path.Base(s.path))
		if err != nil {
			t.Fatal(err)
		}
		if s.test || !isBuilt {
			continue
		}
		for _, rule := range windowsRules {
			if call := rule.call.Find(s.text); call != nil && rule.dirs.MatchString(s.pkg) {
				t.Errorf("%s uses %s, but on Windows %s", s.path, call, rule.advice)
			}
		}
	}
}

// With core.autocrlf, which is the default on Windows, git would otherwise change the bytes of text fixtures.
func TestCheckoutKeepsLineEndings(t *testing.T) {
	needs.Program(t, "git")
	attributes, err := os.ReadFile("../../.gitattributes")
	if err != nil {
		t.Fatal(err)
	}
	t.Chdir(t.TempDir())
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull) // the user's settings can add hooks and filters
	const fixture = "a,b\n1,2\n"
	for name, text := range map[string]string{".gitattributes": string(attributes), "fixture.csv": fixture} {
		if err := os.WriteFile(name, []byte(text), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	for _, command := range []string{"init", "add --force .", "-c core.autocrlf=true checkout-index --prefix=copy/ fixture.csv"} {
		if out, err := exec.Command("git", strings.Fields(command)...).CombinedOutput(); err != nil {
			t.Fatalf("git %s: %v\n%s", command, err, out)
		}
	}
	if text, err := os.ReadFile("copy/fixture.csv"); string(text) != fixture {
		t.Errorf("the checkout contains %q (error: %v), want %q", text, err, fixture)
	}
}
