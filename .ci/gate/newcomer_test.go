package main

import (
	"os"
	"slices"
	"strings"
	"testing"
)

func TestAccuracyCheckRequires98Percent(t *testing.T) {
	for summary, want := range map[string]bool{
		"test accuracy  98.00 % of 10,000 images":  true,
		"test accuracy  100.00 % of 10,000 images": true,
		"test accuracy  97.99 % of 10,000 images":  false,
		"test accuracy  9.90 % of 10,000 images":   false,
		"something else":                           false,
	} {
		if got := commandSucceeds("echo " + shellQuote(summary) + accuracyCheck); got != want {
			t.Errorf("%q passes: %v, want %v", summary, got, want)
		}
	}
}

func TestSkippedTestsAreRerunInFullEnvironment(t *testing.T) {
	const needsRoot = `t.Run("part", func(t *testing.T) { if os.Getenv("NEWCOMER") != "" { t.Skip("no root") }; f.WriteString("root ") })`
	c := newTestRepo(t, map[string]string{
		"go.mod":                "module " + module + "\ngo 1.27\n",
		"cmd/shardfeed/main.go": `package main; import "fmt"; func main() { fmt.Println("test accuracy  98.10") }`,
		"a/a_test.go":           goTestSource("a", "", ""),
		"b/b_test.go":           goTestSource("b", "", needsRoot),
		"trainer/nn/nn_test.go": goTestSource("nn", "", ""),
	})
	packages, err := listPackages()
	if err != nil {
		t.Fatal(err)
	}
	run := func(g *gate) {
		g.pass("build", notes{})
		p := &plan{gate: g, packages: packages, asNewcomer: "env NEWCOMER=1 "}
		p.rerunSkippedTests() // added first, to check that phases determine the order
		p.testREADME()
		p.runSteps()
	}
	c.checkContains(c.checkRun(true, "a b b nn nn root", run), "skipped, and why: nothing")
	c.checkContains(c.checkRun(true, "", run), "go: skipped, since it was green", "shardfeed/b\t(cached)")

	c.writeFile("trainer/nn/nn_test.go", goTestSource("nn", "", `if os.Getenv("NEWCOMER") != "" { t.Error("no library") }`))
	c.checkContains(c.checkRun(false, "nn nn", run), "FAILED go:", "go-skipped: ok")
}

// The as-newcomer script simulates a new user's machine. It must drop root privileges and hide every library that
// install.sh installs, or CI could pass on code that fails for new users.
func TestNewUserEnvironmentHidesInstalledLibraries(t *testing.T) {
	if _, err := commandOutput("../as-newcomer", "true"); err != nil {
		t.Skip("this machine cannot run as-newcomer:", err)
	}
	script, err := os.ReadFile("../install.sh")
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("SHARDFEED_PYTHON", "python3")
	checks := []string{`test "$EUID" != 0`, "test ! -w /etc", `test -z "$SHARDFEED_PYTHON"`, `test "$GOMAXPROCS" = 16`}
	for _, rest := range strings.Split(string(script), "\thas_library ")[1:] {
		library, _, _ := strings.Cut(rest, " ")
		checks = append(checks, "LD_PRELOAD="+library+" /bin/true 2>&1 | grep 'cannot open shared object file'")
	}
	for _, check := range checks {
		if _, err := commandOutput("../as-newcomer", "bash", "-c", check); err != nil {
			t.Errorf("%s: %v", check, err)
		}
	}
}

func TestNewcomerStepFailsIfItChangesFiles(t *testing.T) {
	t.Setenv("GOCACHE", t.TempDir()) // on failure, the script clears Go's test cache
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Setenv("GOMODCACHE", t.TempDir())
	if err := os.WriteFile(home+"/file", nil, 0o666); err != nil {
		t.Fatal(err)
	}
	if _, err := commandOutput("../as-newcomer", "true"); err != nil {
		t.Skip("this machine cannot run as-newcomer:", err)
	}
	for command, want := range map[string]bool{
		`touch "$TMPDIR/new" "$GOCACHE/new"`: true,
		"false":                              false,
		"touch ~/new":                        false,
		"rm ~/file":                          false,
		"chmod 600 ~/file":                   false,
		"chmod 777 ~":                        false,
		`chmod 777 "$TMPDIR/.."`:             false,
		"touch new-in-clone":                 false,
		"touch /dev/shm/new":                 false,
	} {
		if got := commandSucceeds("../as-newcomer sh -c " + shellQuote(command)); got != want {
			t.Errorf("%q passes: %v, want %v", command, got, want)
		}
	}
	if !commandSucceeds("test -e ~/file && test ! -e ~/new") {
		t.Error("the commands changed the real home directory")
	}
}

func TestPrivilegeDependentTestsAlsoRunAsRoot(t *testing.T) {
	const failsForRoot = `if os.Geteuid() >= 0 && os.Getenv("ROOT") != "" { t.Error("another message") }`
	c := newTestRepo(t, map[string]string{
		"go.mod":      "module " + module + "\ngo 1.27\n",
		"a/a_test.go": goTestSource("a", "", ""),
		"b/b_test.go": goTestSource("b", "", failsForRoot),
	})
	packages, err := listPackages()
	if err != nil {
		t.Fatal(err)
	}
	for all, wantPackages := range map[bool]string{false: "b", true: "a b"} {
		printed := c.checkRun(false, wantPackages, func(g *gate) {
			g.pass("build", notes{})
			p := &plan{gate: g, packages: packages, asRoot: "env ROOT=1 ", nightlySteps: all}
			p.testAsRoot()
			p.runSteps()
		})
		c.checkContains(printed, "FAILED go-root:")
	}
}

func TestContainerRootMatchesDockerDefaults(t *testing.T) {
	const checks = `set -x
		test "$EUID" = 0
		grep 'CapEff:.00000000a80425fb' /proc/self/status # as in Docker
		df -m /dev/shm | grep -w 64
		test -e go.mod
		test ! -e .git
		grep ' ' <<<"$PWD"`
	if !commandSucceeds(`test "$EUID" = 0 && ../without-libraries setpriv --version`) {
		t.Skip("it needs root, overlays and setpriv")
	}
	if _, err := commandOutput("../as-container-root", "bash", "-ec", checks); err != nil {
		t.Error(err)
	}
}

func TestStepFailsIfItWritesToUserCache(t *testing.T) {
	t.Setenv("GOCACHE", t.TempDir()) // on failure, the script clears Go's test cache
	for command, want := range map[string]bool{
		"true":  true,
		"false": false,
		`mkdir -p "$XDG_CACHE_HOME/shardfeed/data/entry"`: false,
	} {
		if got := commandSucceeds("../leaves-no-cache sh -c " + shellQuote(command)); got != want {
			t.Errorf("%q passes: %v, want %v", command, got, want)
		}
	}
	if _, err := os.Stat(os.Getenv("GOCACHE") + "/testexpire.txt"); err != nil {
		t.Errorf("Go's test results were not cleared, so a rerun would pass: %v", err)
	}
}

func TestGoTestsRunAsRootAndNonRoot(t *testing.T) {
	p := &plan{gate: &gate{}, asNewcomer: "newcomer ", asRoot: "root ", inJob: "job "}
	p.hasTool = func(string) bool { return true }
	_, chosen, err := parseArguments([]string{"go"})
	if err != nil {
		t.Fatal(err)
	}
	chosen[0].addSteps(p)
	for _, want := range []string{"newcomer job go test", "root job go test"} {
		if !slices.ContainsFunc(p.steps, func(s step) bool { return strings.HasPrefix(s.command, want) }) {
			t.Errorf("no step of the part go runs %q", want)
		}
	}
}
